"""Hosts that come, go and differ."""

import json
import os
import random
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import hosts
import pytest
import small_pods
import stand_ins
from cluster import TIMEOUT, Client, isolate_mounts, until

SQUARES = ["scatter", "--args", "--leaf", "echo $(($1 * $1))"]
#: A job with one retry starts all its leaves at once. Otherwise one leaf could run all its quick shards.
ALL_LEAVES = ["--retries", "1"]
NUMBERS = "".join(f"{number}\n" for number in range(24))
SQUARED = "".join(f"{number * number}\n" for number in range(24))
ALICE = {"alice": 52001}


def ends(done, code, *says):
    assert done.returncode == code and all(text in done.stderr for text in says), f"{done.args}: {done.returncode}: {done.stdout} {done.stderr}"
    return done.stdout


def refused_pods(client):
    return {pod["metadata"]["uid"] for pod in client.json("get", "pods")["items"] if pod["status"].get("reason") == "DirectoryNotShared"}


def problems(client):
    return sorted((item["kind"], item["object"]["name"]) for item in client.json("status")["problems"]["items"])


def apply(client, name, script, node=None, logs=False, **spec):
    spec |= {"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": "localhost/host", "command": ["sh", "-c", script]}]}
    if logs:
        spec["initContainers"] = [{"name": "logs", "image": "localhost/host", "restartPolicy": "Always", "command": ["coterie", "sidecar", "logs", "--to", "coterie:"]}]
    client.run("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec | ({"nodeName": node} if node else {})}))


def founded_by(cluster, count):
    """Only the first nodes start at once. Returns the others."""
    later, cluster.founders = cluster.nodes[count:], 3 if count >= 3 else 1
    for number, node in enumerate(cluster.nodes):
        node.flags = [flag for flag in node.flags if flag.startswith("--join")] + (["--expect", str(cluster.founders)] if number < cluster.founders else [])
    del cluster.nodes[count:]
    return later


def add(cluster, nodes):
    cluster.nodes += nodes
    cluster.start([node.name for node in nodes])


def limit_link(cluster, name, rate):
    for place, device in ((name, "eth0"), ("switch", f"port-{name}")):
        hosts.run(cluster.inside(place, "tc", "qdisc", "add", "dev", device, "root", "tbf", "rate", rate, "burst", "32kb", "latency", "100ms"))


def shared_board(cluster):
    """A directory that the leaves of the template leaf.json have as /var/board. Also returns their container and volumes."""
    (board := cluster.directory / "board").mkdir()
    board.chmod(0o777)
    mounted = {"name": "leaf", "image": "localhost/host", "volumeMounts": [{"name": "v", "mountPath": "/var/board"}]}
    volumes = [{"name": "v", "hostPath": {"path": str(board)}}]
    (cluster.directory / "leaf.json").write_text(json.dumps({"spec": {"containers": [mounted], "volumes": volumes}}))
    return board, mounted, volumes


def noise(size):
    return random.Random(size).randbytes(size // 2).hex("\n", 40) + "\n"


def test_a_node_starts_no_pod_before_the_cluster_confirms_it(new_cluster):
    """Its own log may be outdated, or belong to a copy. The simulated copies rely on this rule."""
    with new_cluster(3) as cluster:
        board, mounted, volumes = shared_board(cluster)
        container = mounted | {"command": ["sh", "-c", "echo start >>/var/board/starts; sleep 600"]}
        spec = {"nodeName": "n2", "terminationGracePeriodSeconds": 1, "containers": [container], "volumes": volumes}
        client, starts = cluster["n2"].client, board / "starts"
        client.run("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}))
        until("the pod has started", lambda: starts.exists() and starts.read_text() == "start\n")
        # The later entries record on n2's disk that the pod's binding is committed.
        for _ in range(3):
            client.run("queue", "put", "t", stdin="job")
        cluster.kill(cluster.names, with_pods=True)
        cluster.start(["n2"])
        assert client.attempt("queue", "put", "t", "--timeout", "2s", stdin="job").returncode != 0
        assert starts.read_text() == "start\n"
        cluster.start(cluster.others("n2"))
        until("the pod has started again", lambda: starts.read_text() == "start\n" * 2)


def test_replacing_all_hosts_loses_nothing(new_cluster):
    """Three hosts on slow links are replaced, one alone and two at once. Results, logs and images need none of their disks."""
    cluster = new_cluster(6, hosts=True)
    new, data = founded_by(cluster, 3), noise(3 << 20)
    with cluster:
        old = cluster.client()
        for name, flags in (("two", []), ("one", ["--copies", "1"])):
            old.run("scatter", "--name", name, "--detach", "--shards", "6", "--leaf", "cat", *flags, stdin=data)
            old.run("gather", "wait", name)
        small_pods.write_images(archive := str(cluster.directory / "images.tar"))
        cluster.client(["h1"]).run("image", "import", archive)
        for name in cluster.names:
            apply(old, f"talk-{name}", f"seq 500 | sed s/^/{name}-/; sleep 600", name, logs=True)
            until("the lines are stored", lambda name=name: f"{name}-500" in old.run("logs", "--stored", f"talk-{name}"))
            old.run("delete", "pod", f"talk-{name}")
        add(cluster, new)
        cluster.await_agreement()
        for name in ("h1", "h2", "h3"):
            limit_link(cluster, name, "10mbit")
        client = cluster.client(["h4"])
        client.run("remove", "h1")
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda name: cluster[name].client.run("leave"), ["h2", "h3"]))
        for name in ("h1", "h2", "h3"):
            cluster[name].process.wait(TIMEOUT)
        for name in ("one", "two"):
            assert client.run("gather", "result", name) == data, name
        for name in ("h1", "h2", "h3"):
            lines = client.run("logs", "--stored", f"talk-{name}").splitlines()
            assert [line.split()[-1] for line in lines if "[main]" in line] == [f"{name}-{number}" for number in range(1, 501)]
        assert client.run("scatter", "--image", "localhost/small/plain:1", "--index", "1", "--leaf", "echo runs") == "runs\n"
        assert problems(client) == []


def test_a_removal_that_loses_data_needs_force(new_cluster):
    """A removal that would lose data is refused, a forced one says what is lost, and two full members have one voter."""
    with new_cluster(4) as cluster:
        client = cluster.client(["n0"])
        for name in cluster.others("n3"):
            client.run("cordon", name)
        client.run(*SQUARES, "--name", "kept", "--detach", "--copies", "1", stdin=NUMBERS)
        client.run("gather", "wait", "kept")
        for name in cluster.others("n3"):
            client.run("drain", name)
        ends(client.attempt("remove", "n3"), 1, "data of scatter jobs (kept) cannot be moved off n3", "--force")
        assert client.json("status")["cordoned"].count("n3") == 0
        ends(client.attempt("remove", "--force", "n3"), 0, "a copy of data of these scatter jobs: kept")
        until("the loss is a problem", lambda: problems(client) == [("lostData", "kept")])
        for name in cluster.others("n3"):
            client.run("uncordon", name)
        client.run(*SQUARES, "--name", "last", "--detach", stdin=NUMBERS)
        client.run("gather", "wait", "last")
        client.run("remove", "n2")
        (voter,) = client.json("status")["voters"]
        client = cluster.client(cluster.others("n2", "n3", voter))
        client.run("remove", voter)
        assert client.run("gather", "result", "last") == SQUARED


def test_a_removal_waits_for_a_node_that_learns_of_it_late(new_cluster):
    """The departing node answers the client's node, but hears nothing from the leader until the command says that it waits."""
    with new_cluster(3, hosts=True) as cluster:
        leader = cluster.leader()
        asked, late = cluster.others(leader)
        log = cluster.directory / "remove.log"
        cluster.cut([(leader, late)])
        with cluster[asked].client.running("remove", "remove", late) as removal:
            until("the command waits or ends", lambda: "moving data off" in log.read_text() or removal.poll() is not None)
            cluster.heal()
            assert removal.wait(TIMEOUT) == 0, log.read_text()


@pytest.mark.parametrize("rounds", [6, pytest.param(100, marks=pytest.mark.long)])
def test_workers_come_and_go(new_cluster, rounds):
    """A server keeps working while two workers stop, sleep and return."""
    cluster = new_cluster(3, "--silent-node-grace", "2s", "--dead-voter-grace", "3s")
    laptops, rng = founded_by(cluster, 1), random.Random(rounds)
    with cluster:
        for node in laptops:
            node.flags.append("--worker")
        add(cluster, laptops)
        client, away = cluster.client(["n0"]), {}
        until("both are workers", lambda: sorted(client.json("status")["workers"]) == ["n1", "n2"])
        assert client.run("scatter", "--index", "1", "--on", "kubernetes.io/hostname=n1", "--leaf", "seq 300000").split()[-1] == "300000"
        client.run("apply", "-f", "-", stdin=json.dumps({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "c"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}))
        client.run("cordon", "n0")
        apply(client, "keeper", "sleep 600", volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}])
        until("the claim avoids workers", lambda: "worker nodes" in client.run("describe", "pod", "keeper"))
        client.run("delete", "pod", "keeper")
        client.run("uncordon", "n0")
        term = client.json("status")["term"]
        for turn in range(rounds):
            client.run(*SQUARES[:3], "sleep 0.05; " + SQUARES[3], "--detach", "--name", f"j{turn}", stdin=NUMBERS)
            name = rng.choice(["n1", "n2"])
            if (number := away.pop(name, None)) == signal.SIGSTOP:
                cluster.send(name, signal.SIGCONT)
            elif number:
                cluster.start([name])
            elif away.setdefault(name, rng.choice([signal.SIGSTOP, signal.SIGTERM, signal.SIGKILL])) == signal.SIGSTOP:
                cluster.send(name, signal.SIGSTOP)
            else:
                cluster.kill([name], away[name])
            # The only voter, still in its term, needs neither a worker nor an election for a write.
            assert client.json("status")["voters"] == ["n0"]
            client.run("--timeout", "1m", "queue", "put", "q", stdin="x")
            assert client.json("status")["term"] == term
            assert client.run("gather", "result", f"j{turn}") == SQUARED
            assert (client.json("status")["voters"], [kind for kind, _ in problems(client) if kind != "noWorkers"]) == (["n0"], [])
        assert [path for node in laptops for path in node.data.glob("content/*/*") if path.is_file()] == []
        cluster.kill([name for name in ("n1", "n2") if cluster[name].is_running])
        until("absent workers are forgotten", lambda: not client.json("status")["learners"])
        cluster.start(["n1"])
        assert client.run("scatter", "--index", "1", "--on", "kubernetes.io/hostname=n1", "--leaf", "echo $COTERIE_NODE") == "n1\n"


def test_a_member_becomes_a_worker(new_cluster):
    """A member that starts as a worker hands over its vote and its copies."""
    with new_cluster() as cluster:
        name = cluster.leader()
        cluster.client([name]).run(*SQUARES, "--name", "kept", "--detach", "--copies", "1", stdin=NUMBERS)
        client = cluster.client(cluster.others(name))
        client.run("gather", "wait", "kept")
        cluster.kill([name], signal.SIGTERM)
        cluster[name].flags.append("--worker")
        cluster.start([name])
        until("it has no vote", lambda: (status := client.json("status"))["workers"] == [name] and len(status["voters"]) == 1)
        client.run("drain", "--finish", name)
        cluster.kill([name])
        assert client.run("gather", "result", "kept") == SQUARED


def test_a_worker_that_returns_briefly_is_no_problem(new_cluster):
    """A worker is known as one before the log reaches it. A node that has been a member since must hand over again."""
    cluster = new_cluster(2, "--dead-voter-grace", "3s", hosts=True)
    (laptop,) = founded_by(cluster, 1)
    with cluster:
        client = cluster.client(["h1"])

        def await_state(state):
            until(f"h2 is {state}", lambda: [member["state"] for member in client.json("members")["members"] if member["name"] == "h2"] == [state])

        def problems_after_brief_return():
            # Too large for a datagram, so h2 stays behind the log.
            client.run("queue", "put", "q", stdin="x" * 10_000)
            hosts.run(cluster.inside("h2", "iptables", "-A", "INPUT", "-i", "eth0", "-p", "tcp", "--syn", "-j", "DROP"))
            laptop.start()
            await_state("alive")
            cluster.kill(["h2"])
            await_state("dead")
            hosts.run(cluster.inside("h2", "iptables", "-F"))
            return problems(client)

        def run_shard_and_stop():
            assert client.run("scatter", "--index", "1", "--on", "kubernetes.io/hostname=h2", "--leaf", "echo $COTERIE_NODE") == "h2\n"
            cluster.kill(["h2"], signal.SIGTERM)
            await_state("left")

        laptop.flags.append("--worker")
        add(cluster, [laptop])
        run_shard_and_stop()
        until("the log forgets it", lambda: not client.json("status")["learners"])
        # The leader drops the role in its next round, which no command shows.
        time.sleep(1)
        assert problems_after_brief_return() == []
        laptop.flags.remove("--worker")
        cluster.start(["h2"])
        run_shard_and_stop()
        laptop.flags.append("--worker")
        assert ("nodeDown", "h2") in problems_after_brief_return()


def test_a_firewalled_host_is_named_and_gets_no_work(new_cluster):
    """A host that takes no connections gets no work, and every node names it."""
    cluster = new_cluster(3, hosts=True)
    late = founded_by(cluster, 2)
    with cluster:
        hosts.run(cluster.inside("h3", "iptables", "-A", "INPUT", "-i", "eth0", "-p", "tcp", "--syn", "-j", "DROP"))
        add(cluster, late)
        client = cluster.client(["h1"])
        until("gossip knows it", lambda: client.json("status")["members"]["alive"] == 3)
        for _ in range(7):
            assert client.run(*SQUARES, *ALL_LEAVES, stdin=NUMBERS) == SQUARED
        for name in ("h1", "h2"):
            until("it is named", lambda name=name: problems(cluster[name].client) == [("nodeUnreachable", "h3")])
        assert "TCP port 7700" in client.run("status")
        hosts.run(cluster.inside("h3", "iptables", "-F"))
        assert client.run("scatter", "--index", "1", "--on", "kubernetes.io/hostname=h3", "--leaf", "echo $COTERIE_NODE") == "h3\n"
        until("the problem has gone", lambda: not problems(client))


def test_a_host_whose_firewall_comes_later_is_named_and_gets_no_work(new_cluster):
    """The same holds for a firewall that is switched on later, and so spares the connections of the log."""
    with new_cluster(3, hosts=True) as cluster:
        closed = cluster.leader()
        client = cluster.client(cluster.others(closed))
        hosts.run(cluster.inside(closed, "iptables", "-A", "INPUT", "-i", "eth0", "-p", "tcp", "--syn", "-j", "DROP"))
        until("it is named", lambda: problems(client) == [("nodeUnreachable", closed)])
        for _ in range(3):
            assert client.run(*SQUARES, *ALL_LEAVES, stdin=NUMBERS) == SQUARED
        hosts.run(cluster.inside(closed, "iptables", "-F"))
        until("the problem has gone", lambda: not problems(client))


def test_an_unfit_node_is_left_out(new_cluster):
    """A node without the program, or with a failing setup, is left out. A job that fails everywhere fails."""
    with new_cluster(3, "--cores", "6") as cluster:
        client = cluster.client()
        board, _, _ = shared_board(cluster)

        def with_unfit_node(*flags, check="true"):
            """The other nodes' shards wait until n1 has had its turn, however slow it is."""
            (board / "tried").unlink(missing_ok=True)
            leaf = f"{check}; until [ -e /var/board/tried ]; do sleep 0.05; done; sleep 0.2; {SQUARES[3]}"
            return client.attempt(*SQUARES[:3], leaf, "--template", "leaf.json", *flags, stdin=NUMBERS)

        on_n1 = "[ $COTERIE_NODE != n1 ] || {{ touch /var/board/tried 2>/dev/null || [ -e /var/board/tried ]; {}; }}".format
        for flags in ([], ["--parallel", "6"]):
            done = with_unfit_node(*flags, check=on_n1("exec no-such-program"))
            assert (ends(done, 0, "node n1 was left out", "exit code 127"), done.stderr.count("warning")) == (SQUARED, 1)
            done = with_unfit_node("--setup", on_n1("echo no compiler >&2; exit 1"), *flags)
            assert ends(done, 0, "node n1 was left out", "no compiler") == SQUARED
        for name in cluster.names:
            assert client.run("scatter", "--index", "1", "--leaf", f"[ $COTERIE_NODE = {name} ] || exit 127; echo $COTERIE_NODE") == f"{name}\n"
            merge = f"[ $COTERIE_NODE = {name} ] || exit 127; cat"
            assert client.run(*SQUARES, "--merge", merge, stdin=NUMBERS) == SQUARED
        ends(client.attempt(*SQUARES, "--merge", "no-such-program", stdin=NUMBERS), 1, "no-such-program: command not found")
        done = client.attempt("scatter", "--index", "60", "--retries", "0", "--leaf", "[ $COTERIE_NODE != n1 ] || exit 127; sleep 0.1; echo")
        assert len(ends(done, 7, "node n1 was left out")) > 45, done.stderr
        done = client.attempt("scatter", "--index", "12", "--leaf", "[ $COTERIE_SHARD != 0 ] || exit 127; sleep 0.1; echo")
        assert (len(ends(done, 7, "shard 0 on")), "left out" in done.stderr) == (11, False)
        for count in ("1", "500"):
            ends(client.attempt("scatter", "--index", count, "--leaf", "no-such-program"), 1, "no-such-program: command not found")
            ends(client.attempt("scatter", "--index", count, "--setup", "echo broken >&2; exit 3", "--leaf", "true"), 1, "exit code 3", "broken")


def test_a_drain_can_let_work_finish(new_cluster):
    """After a cordon no shard begins on the node, and `drain --finish` interrupts neither shards nor queue jobs."""
    with new_cluster(2, "--cores", "4") as cluster:
        client = cluster.client(["n0"])
        board, mounted, volumes = shared_board(cluster)
        work = "cd /var/board; touch $NAME-$COTERIE_NODE-$$; until [ -e go ]; do sleep 0.05; done; echo $COTERIE_NODE"
        # A job's pods are spread with its root counted, so it takes three leaves to have one on each node.
        for name, flags in (("shared", []), ("fixed", ["--parallel", "3"]), ("tied", ["--parallel", "1", "--on", "kubernetes.io/hostname=n1"])):
            leaf = f"NAME={name}-$COTERIE_SHARD; {work}"
            client.run("scatter", "--detach", "--name", name, "--template", "leaf.json", "--index", "8", "--leaf", leaf, *flags)
            until(f"{name} runs on n1", lambda name=name: list(board.glob(f"{name}-*-n1-*")))
        client.run("queue", "put", "q", "--lines", stdin="a\nb\nc\n")
        command = ["coterie", "work", "q", "--", "sh", "-c", f"NAME=queue-$(cat); {work}"]
        client.run("apply", "-f", "-", stdin=json.dumps({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "worker", "annotations": {"coterie.internal/allow": "queue:q:work"}},
            "spec": {"nodeName": "n1", "terminationGracePeriodSeconds": 1, "containers": [mounted | {"command": command}], "volumes": volumes}}))
        until("all cores are busy", lambda: list(board.glob("queue-*")) and len(list(board.glob("shared-*"))) == 4)
        before = {path.name for path in board.glob("[sfq]*-n1-*")}
        drain = client.start("drain", "drain", "--finish", "n1")
        until("the drain says what it waits for", lambda: "waiting for work on n1" in (cluster.directory / "drain.log").read_text())
        (board / "go").touch()
        assert drain.wait(TIMEOUT) == 1
        assert "no other node can take these pods: worker" in (cluster.directory / "drain.log").read_text()
        for name in ("shared", "fixed", "tied"):
            assert (len(client.run("gather", "result", name).split()), len(list(board.glob(f"{name}-*")))) == (8, 8)
        assert {path.name for path in board.glob("[sfq]*-n1-*")} == before
        assert [client.json("queue", "stats", "q")[f"current-jobs-{key}"] for key in ("ready", "reserved")] == [2, 0]
        client.run("delete", "pod", "worker")
        assert client.run("drain", "--finish", "n1") == "n1 is cordoned and empty\n"


def as_alice(cluster, directory):
    cluster.client().run("credential", "create", "--file", str(key := cluster.directory / "alice.key"), "--role", "runner", "--account", "alice")
    os.chown(key, ALICE["alice"], -1)
    client = Client(cluster.programs, directory, cluster.nodes[0].address, ["setpriv", "--reuid=alice", "--regid=alice", "--init-groups"])
    client.environment["COTERIE_KEY_FILE"] = str(key)
    return client


def test_an_equal_local_disk_is_not_shared(new_cluster):
    """A group's folder on a node's own disk is not the submitter's, though its inode is the same and it is younger."""
    cluster = new_cluster(2, "--cores", "4")
    isolate_mounts()
    stand_ins.add_accounts(cluster.directory, ALICE)
    (disk := cluster.directory / "disk").mkdir()
    prepare = f"mount -t tmpfs tmpfs {disk} && install -d -g {stand_ins.GROUP} -m 2775 {disk}/project && install -d {disk}/closed"
    hosts.run(["sh", "-c", prepare])
    cluster.cleanup.callback(hosts.run, ["umount", "--lazy", str(disk)])
    cluster.flags += ["--shared-dir", str(disk)]
    cluster.nodes[1].inside = lambda *words: ["unshare", "--mount", "sh", "-c", prepare + ' && exec "$@"', "sh", *words]
    with cluster:
        alice = as_alice(cluster, disk / "project")
        assert alice.run("scatter", "--here", "--index", "8", "--leaf", "sleep 0.2; echo $COTERIE_NODE") == "n0\n" * 8
        alice.directory = disk / "closed"
        ends(alice.attempt("scatter", "--here", "--index", "1", "--leaf", "true"), 0, "cannot prove")


def test_directories_and_gpus_may_come_late(new_cluster):
    """A job's directory and a GPU may appear after the agent's start."""
    cluster = new_cluster(1)
    isolate_mounts()
    stand_ins.add_accounts(cluster.directory, ALICE)
    (study := cluster.directory / "shared/study").mkdir(parents=True)
    os.chown(study, ALICE["alice"], -1)
    cluster.flags += ["--shared-dir", str(study.parent), "--cdi-dir", str(cdi := cluster.directory / "later")]
    with cluster:
        client, leaf = cluster.client(), "[ $COTERIE_SHARD = 0 ] || until [ -e go ]; do sleep 0.05; done; echo $COTERIE_SHARD"
        as_alice(cluster, study).run("scatter", "--here", "--detach", "--name", "j", "--index", "2", "--leaf", leaf)
        until("a shard is done", lambda: client.json("gather", "show", "j")["shards"]["successful"])
        cluster.kill(["n0"], signal.SIGINT)
        study.rename(hidden := cluster.directory / "hidden")
        cluster.start(["n0"])
        for _ in range(2):
            until("the job says why it waits", lambda: "No such file" in str(client.json("gather", "show", "j").get("waiting")))
            earlier = until("a pod is refused", lambda: refused_pods(client))
            until("the node is asked again", lambda earlier=earlier: (now := refused_pods(client)) and now.isdisjoint(earlier))
        (hidden / "go").touch()
        hidden.rename(study)
        assert client.run("gather", "result", "j") == "0\n1\n"
        cdi.symlink_to(stand_ins.describe_gpus(cluster.directory))
        assert client.run("scatter", "--gpus", "1", "--index", "1", "--leaf", "ls /dev/nvidia[0-9] | wc -l") == "1\n"


def test_an_agent_starts_on_a_full_disk(new_cluster):
    """An agent starts on a full disk, and deleting a job frees it."""
    with new_cluster(1, "--job-storage", "64MiB", tmpfs="128m") as cluster:
        client, node = cluster.client(), cluster.nodes[0]
        client.run("scatter", "--detach", "--name", "big", "--index", "1", "--leaf", "head -c 20M /dev/urandom")
        client.run("gather", "wait", "big")
        cluster.kill(["n0"])
        subprocess.run(f"cat /dev/zero > {node.data}/filler", shell=True, stderr=subprocess.DEVNULL, check=False)
        cluster.start(["n0"])
        client.run("gather", "delete", "big")
        until("there is room", lambda: os.statvfs(node.data).f_bavail * 4096 > 15 << 20)


@pytest.mark.long
def test_an_idle_host_on_a_slow_link_delays_no_job(new_cluster):
    """A host on a link of 4 Mbit/s that runs no shard gets no copy of the input."""
    cluster, data = new_cluster(3, hosts=True), noise(32 << 20)
    for node in cluster.nodes[:2]:
        node.flags += ["--tag", "fast=yes"]

    def received():
        return json.loads(hosts.run(cluster.inside("h3", "ip", "-j", "-s", "link", "show", "eth0")))[0]["stats64"]["rx"]["bytes"]

    def run_jobs(*flags):
        for _ in range(3):
            before = received()
            cluster.client(["h1"]).run("scatter", "--leaf", "gzip | wc -c", *flags, stdin=f"{time.time()}{data}", seconds=600)
            assert received() - before < len(data) / 20

    with cluster:
        client = cluster.client(["h1"])
        client.attempt("transfer", "h1")
        limit_link(cluster, "h3", "4mbit")
        run_jobs("--on", "fast=yes")
        client.run("cordon", "h3")
        run_jobs()
