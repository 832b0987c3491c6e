"""`logs -f` follows a workload's pods as they are replaced."""

import json
import signal

from cluster import until

#: One write, so that the lines share their time.
SCRIPT = r"printf '%s\n' {0}-a {0}-b {0}-c; trap 'echo {0}-end; exit' TERM; sleep 600 & wait"


def roll_out(client, version, replicas=1, pod_version=1):
    """A change of `version` alone replaces the container in place, and one of `pod_version` replaces the pod. Returns the first pod's uid."""
    client.run("apply", "-f", "-", "--wait", stdin=json.dumps({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {
        "replicas": replicas, "minReadySeconds": 0, "strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}},
        "selector": {"matchLabels": {"app": "web"}},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {
            "volumes": [{"name": f"v{pod_version}", "emptyDir": {}}],
            "containers": [{"name": "app", "image": "localhost/host", "command": ["sleep", "600"]},
                           {"name": "helper", "image": "localhost/host", "command": ["sh", "-c", SCRIPT.format(version)]}]}}}}))
    return client.json("get", "pod", "web-0")["metadata"]["uid"]


def test_a_follower_shows_every_line_of_later_pods_once(new_cluster):
    with new_cluster(1, keep_pods=True) as cluster:
        cluster.await_level()
        client = cluster.client()
        expected = {"workload": ["1-c"], "selector": ["1-c"]}

        def await_lines(*texts):
            for name, lines in expected.items():
                lines += texts
                path = client.directory / f"{name}.out"
                until(f"the {name} shows {lines}", lambda path=path, lines=lines: len(path.read_text().splitlines()) >= len(lines))
                assert sorted(path.read_text().split()[1::2]) == sorted(lines)

        def of(version):
            return [f"{version}-{letter}" for letter in "abc"]

        uid = roll_out(client, 1)
        until("the pod has printed", lambda: "1-c" in client.run("logs", "deployment/web"))
        with client.running("workload", "logs", "deployment/web", "-f", "--tail", "1"), client.running("selector", "logs", "-l", "app=web", "-f", "--tail", "1"):
            await_lines()
            assert roll_out(client, 2) == uid
            await_lines("1-end", *of(2))
            assert roll_out(client, 3, pod_version=2) != uid
            await_lines("2-end", *of(3))
            # A restart of the agent breaks the reads off, and they continue where they were.
            cluster.kill(cluster.names)
            cluster.start(cluster.names)
            roll_out(client, 4, pod_version=2)
            await_lines("3-end", *of(4))
            roll_out(client, 4, replicas=2, pod_version=2)
            await_lines(*of(4))
            client.run("delete", "deployment", "web")
            await_lines("4-end", "4-end")


def test_a_follower_that_was_cut_off_shows_every_run_that_it_has_missed(new_cluster):
    with new_cluster(1, keep_pods=True) as cluster:
        cluster.await_level()
        client = cluster.client()
        path = client.directory / "follower.out"
        roll_out(client, 1)
        with client.running("follower", "logs", "deployment/web", "-f") as follower:
            until("the follower reads", lambda: "1-c" in path.read_text())
            follower.send_signal(signal.SIGSTOP)
            try:
                cluster.kill(cluster.names)
                cluster.start(cluster.names)
                for version in (2, 3):
                    roll_out(client, version)
                    until("the container has printed", lambda version=version: f"{version}-c" in client.run("logs", "web-0", "-c", "helper"))
            finally:
                follower.send_signal(signal.SIGCONT)
            until("the follower has caught up", lambda: "3-c" in path.read_text())
            assert path.read_text().split()[1::2] == [f"{version}-{word}" for version in (1, 2, 3) for word in ("a", "b", "c", "end")][:-1]
