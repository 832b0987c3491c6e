"""The containers that `expand --for kubernetes` prints for a ScatterGather, as plain processes without root.

scripts/check kubernetes runs them on Kubernetes.
"""

import contextlib
import pwd
import re
import shutil
import signal
import subprocess
import tarfile

import pytest
import stand_ins
import yaml
from cluster import RELEASES, REPOSITORY, TIMEOUT, Client, stop, until, workspace

EXAMPLE = (REPOSITORY / "cluster-configs/scatter-gather.yaml").read_text()
COUNTS = "4 the\n2 dog\n2 fox\n1 brown\n1 jumps\n1 lazy\n1 over\n1 quick\n1 runs\n1 sleeps\n"
MEMBER_IP = "127.0.0.2"
USER = pwd.getpwnam("nobody")
AS_USER = ["setpriv", f"--reuid={USER.pw_uid}", f"--regid={USER.pw_gid}", "--clear-groups"]


class Pods:
    """Each pod has a loopback address, and a directory that stands for the root of its mounts."""

    def __init__(self, programs, directory):
        self.programs, self.directory = programs, directory
        self.client = Client(programs, directory, f"{MEMBER_IP}:7630", AS_USER)
        self.client.run("keygen", "cluster.key")

    def convert(self, manifest):
        printed = self.client.run("expand", "--for=kubernetes", "--without-secrets", "-f", "-", stdin=manifest)
        self.objects = {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(printed)}

    def prepare(self, kind, name, ip, **variables):
        """Returns the client that has the container's variables, and the container's arguments."""
        pod, root = self.objects[kind, name]["spec"]["template"]["spec"], self.directory / ip
        (container,) = pod["containers"]
        volumes = {volume["name"]: volume for volume in pod["volumes"]}
        for mount in container["volumeMounts"]:
            (folder := root / mount["mountPath"][1:]).mkdir(parents=True, exist_ok=True)
            if "secret" in (volume := volumes[mount["name"]]):
                shutil.copy(self.directory / "cluster.key", folder / "key")
            elif "configMap" in volume:
                for file, text in self.objects["ConfigMap", volume["configMap"]["name"]]["data"].items():
                    (folder / file).write_text(text)
        subprocess.run(["chown", "-R", f"{USER.pw_uid}:{USER.pw_gid}", root], check=True, timeout=TIMEOUT)

        def local(text):
            text = text.replace("0.0.0.0", ip).replace("words-root:", MEMBER_IP + ":")
            return re.sub(r"^/(var|run)/coterie/", rf"{root}\g<0>", text)

        fields = {"metadata.name": f"{name}-{ip}", "status.podIP": ip, "spec.nodeName": "host"}
        for variable in container["env"]:
            variables[variable["name"]] = local(variable["value"]) if "value" in variable else fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        client = Client(self.programs, self.directory, prefix=AS_USER)
        client.environment |= variables
        return client, [re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], local(word)) for word in container["command"][1:]]

    @contextlib.contextmanager
    def node(self, name, ip, *flags, **variables):
        client, words = self.prepare("Deployment", name, ip, **variables)
        with client.running(ip, *words, *flags) as process:
            assert client.first_document(ip)["ready"]
            yield process

    def member(self, *flags):
        return self.node("words-root", MEMBER_IP, *flags)

    def worker(self, number, **variables):
        return self.node("words-leaf", f"127.0.1.{number}", **variables)

    def job(self):
        client, words = self.prepare("Job", "words", "127.0.2.1")
        return client.attempt(*words)


@pytest.fixture
def pods(programs):
    with workspace() as directory:
        shutil.chown(directory, USER.pw_uid, USER.pw_gid)
        made = Pods(stand_ins.copy_programs(programs, directory), directory)
        made.convert(EXAMPLE)
        yield made


def test_a_cached_job_gives_the_exact_result_also_after_a_restart(pods):
    pods.convert(EXAMPLE + "  cache: true\n")
    with pods.worker(1):
        with pods.member():
            assert pods.job().stdout == COUNTS
        with pods.member():
            again = pods.job()
            assert again.stdout == COUNTS and "reused 4 of 4 shards" in again.stderr


def test_an_attached_job_outlasts_a_worker_and_the_member(pods):
    starts, gate = pods.directory / "starts", pods.directory / "gate"
    leaf = f"echo $COTERIE_NODE >>{starts}; until [ -e {gate} ]; do sleep 0.1; done; echo $COTERIE_SHARD"
    with pods.member() as member, pods.worker(1) as worker, pods.worker(2), pods.client.running("job", "scatter", "--index=4", "--leaf", leaf) as job:
        until("each worker runs a shard", lambda: len(set(starts.read_text().split())) == 2)
        assert len(starts.read_text().split()) == 2
        stop(worker, signal.SIGTERM)
        stop(member, signal.SIGKILL)
        with pods.member():
            gate.touch()
            assert job.wait(TIMEOUT) == 0
    assert (pods.directory / "job.out").read_text() == "0\n1\n2\n3\n"


@pytest.mark.parametrize("state", ["crashed", "stopped"])
def test_the_member_opens_the_data_of_a_leaf_pool(pods, state):
    """scripts/lib/release_pool.py describes the jobs. The pool had another key than the Secret has now."""
    with tarfile.open(RELEASES / "02bfb184/pool.tar.gz") as archive:
        archive.extractall(pods.directory / MEMBER_IP)
    data, client = f"--data={pods.directory / MEMBER_IP / state}", pods.client
    with pods.member(data):
        assert sorted(job["id"] for job in client.json("gather", "list")["gathers"]) == ["files", "halfway", "mend", "merged"]
        assert client.run("gather", "result", "merged") == "D\nC\nB\nA\n"
        client.run("gather", "result", "files", "--out", "out")
        assert [path.read_text() for path in sorted((pods.directory / "out").iterdir())] == ["a\n", "b\n", "c\n", "d\n"]
        with pods.worker(1, MENDED="on a worker"):
            assert client.run("gather", "result", "halfway") == "a in the pool\nb on a worker\nc on a worker\nd on a worker\n"
            client.run("gather", "retry", "mend")
            assert client.run("gather", "result", "mend") == "a in the pool\nb on a worker\nc in the pool\nd in the pool\n"
            assert pods.job().stdout == COUNTS
    # From now on the directory keeps its key, like that of any node.
    (pods.directory / "cluster.key").unlink()
    client.run("keygen", "cluster.key")
    launcher, words = pods.prepare("Deployment", "words-root", MEMBER_IP)
    refused = launcher.attempt(*words, data)
    assert refused.returncode == 5 and "is not the one in" in refused.stderr


def test_the_printed_key_is_repeatable_and_opens_no_other_cluster(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        first, second = (client.json("expand", "--for=kubernetes", "-f", "-", stdin=EXAMPLE)["items"][0] for _ in range(2))
        assert first == second and first["metadata"]["name"] == "words-coterie"
        (key := cluster.directory / "words.key").touch(0o600)
        key.write_text(first["stringData"]["key"])
        # Only a cluster key can become a Secret.
        assert client.json("keygen", "--for=kubernetes", str(key))["stringData"] == first["stringData"]
        assert client.attempt("members", "--address", cluster["n0"].address, "--key", str(key)).returncode == 5
