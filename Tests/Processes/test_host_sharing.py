"""Jobs with --here and --gpus, with stand-in accounts and devices."""

import json
import os
import signal
import subprocess

import hosts
import pytest
import small_pods
import stand_ins
from cluster import TIMEOUT, Client, isolate_mounts, until, workspace

ACCOUNTS = {"alice": 52001, "bob": 52002}


def refused(client, *words, says, stdin=""):
    done = client.attempt(*words, stdin=stdin)
    assert done.returncode != 0 and says in done.stderr, f"{words}: exit code {done.returncode}: {done.stdout} {done.stderr}"


def private_folder(path, name):
    path.mkdir(mode=0o700, parents=True)
    os.chown(path, ACCOUNTS[name], ACCOUNTS[name])
    return path


def as_user(name):
    return ["setpriv", f"--reuid={name}", f"--regid={name}", "--init-groups"]


def holder(cluster, name, directory, *grant):
    """A client in `directory` with a new credential. It runs as the user `name`, if there is one."""
    key = cluster.directory / f"{name}.key"
    cluster.client().run("credential", "create", "--file", str(key), *grant)
    os.chown(key, ACCOUNTS.get(name, 0), -1)
    client = Client(cluster.programs, directory, cluster.nodes[-1].address, as_user(name) if name in ACCOUNTS else ())
    client.environment["COTERIE_KEY_FILE"] = str(key)
    return client


def with_accounts(new_cluster, count, *flags, **settings):
    """A cluster that is not started yet, and its shared directory."""
    cluster = new_cluster(count, *flags, **settings)
    isolate_mounts()
    stand_ins.add_accounts(cluster.directory, ACCOUNTS)
    (shared := cluster.directory / "shared").mkdir()
    return cluster, shared


def pod(name, script, container=None, **spec):
    main = {"name": "main", "image": "localhost/host", "command": ["sh", "-c", script]} | (container or {})
    spec = {"terminationGracePeriodSeconds": 0, "restartPolicy": "Never", "containers": [main]} | spec
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})


def test_each_user_writes_as_itself_and_nobody_else_acts_as_it(new_cluster):
    """Each writes as itself, and nobody else can act as them. The clients talk to n1, and the pods run on n0."""
    cluster, shared = with_accounts(new_cluster, 2)
    # It holds the nodes' data too.
    cluster.nodes[0].flags += ["--shared-dir", str(cluster.directory)]
    homes = {name: private_folder(shared / name, name) for name in ACCOUNTS}
    with cluster:
        # An agent hides the data of the nodes beside it that exist when it starts.
        cluster.kill(["n0"], signal.SIGTERM)
        cluster.start(["n0"])
        cluster.await_agreement()
        alice, bob = (holder(cluster, name, homes[name], "--role", "runner", "--account", name) for name in ACCOUNTS)
        operator, admin = (holder(cluster, role, homes["alice"], "--role", role) for role in ("operator", "admin"))
        root = cluster.client()
        root.directory = homes["alice"]

        is_hidden = f"test -c {cluster.key} && find {cluster.nodes[0].data} {cluster.nodes[1].data} -mindepth 1"
        for name, client, other in (("alice", alice, "bob"), ("bob", bob, "alice")):
            leaf = f"touch mine; id -un; id -Gn; echo $COTERIE_NODE; touch ../{other}/theirs || true; {is_hidden}"
            output = client.run("scatter", "--here", "--index", "1", "--leaf", leaf, "--merge", "cat; id -un; ls")
            assert output.splitlines() == [name, f"{name} {stand_ins.GROUP}", "n0", name, "mine"]
            assert [(path.name, path.owner()) for path in homes[name].iterdir()] == [("mine", name)]

        # No role implies an account, and an account gives nothing of another's.
        job = ["scatter", "--here", "--index", "1", "--leaf", "touch planted"]
        for client in (operator, admin, root):
            refused(client, *job, says="credential create --role runner --account USER")
        refused(root, "credential", "create", "--allow", "jobs,account:alice", says="unknown permission")
        refused(root, "credential", "create", "--role", "runner", "--account", "root", says="cannot run under this account")
        refused(holder(cluster, "system", shared, "--role", "runner", "--account", "daemon"), *job, says="no node can run the job in its directory")
        manifest = {"apiVersion": "coterie.internal/v1alpha1", "kind": "ScatterGather", "metadata": {"name": "theft"}}
        # If the job fails before it is wholly submitted, apply reports that already.
        applied = bob.attempt("apply", "-f", "-", stdin=json.dumps(manifest | {"spec": {"here": str(homes["alice"]), "index": 1, "leaf": "touch planted"}}))
        assert applied.returncode == 0 or "no node can run the job in its directory" in applied.stderr, applied.stderr
        refused(bob, "gather", "result", "theft", says="no node can run the job in its directory")

        alice.run("scatter", "--here", "--name", "held", "--detach", "--index", "1", "--leaf", "touch begun; sleep 600")
        until("the shard runs", (homes["alice"] / "begun").exists)

        def running_leaves():
            return [item["metadata"]["name"] for item in root.json("get", "pods")["items"] if "held-leaf" in item["metadata"]["name"] and item["status"]["phase"] == "Running"]

        leaf = until("its pod is reported as running", running_leaves)[0]
        assert alice.run("exec", leaf, "--", "id", "-un") == "alice\n"
        for client in (bob, operator, admin, root):
            refused(client, "exec", leaf, "--", "touch", "planted", says="runs as alice")
            refused(client, "cp", "/etc/passwd", f"{leaf}:{homes['alice']}/planted", says="runs as alice")
        service = {"selector": {"coterie.internal/gather": "held"}, "ports": [{"port": 80}]}
        operator.run("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "in"}, "spec": service}))
        status = operator.json("get", "service", "in")["status"]
        assert (status["endpoints"], status.get("addresses", [])) == ([], [])
        operator.run("gather", "cancel", "held")
        for client in (operator, admin, root):
            refused(client, "gather", "retry", "held", "--leaf", "touch planted", says="runs as alice")
        refused(bob, "gather", "retry", "held", "--leaf", "touch planted", says="somebody else's")
        assert alice.run("gather", "retry", "held", "--leaf", "id -un") == "alice\n"

        # The agent would open these paths as root.
        (homes["alice"] / "open").mkdir()
        paths = [({"path": f"{homes['alice']}/planted", "type": "FileOrCreate"}, {}), ({"path": str(shared)}, {"subPath": "alice/open"})]
        for number, (source, mount) in enumerate(paths):
            mounts = {"volumeMounts": [{"name": "v", "mountPath": "/var/v"} | mount]}
            operator.run("apply", "-f", "-", stdin=pod(f"p{number}", "true", mounts, nodeName="n0", volumes=[{"name": "v", "hostPath": source}]))
            until("the pod is refused", lambda name=f"p{number}": "shared directory" in operator.run("--json", "get", "pod", name))
        assert sorted(path.name for path in homes["alice"].iterdir()) == ["begun", "mine", "open"]

        def audited():
            lines = [json.loads(line) for line in (cluster.nodes[1].data / "audit.log").read_text().splitlines()]
            return {(line["action"], line["allowed"]) for line in lines if line.get("account") == "alice"}

        wanted = {("gather.create", True), ("pod.exec", True), ("pod.exec", False), ("gather.retry", True), ("gather.retry", False)}
        until("the audit log names the account", lambda: audited() >= wanted)


def test_a_node_with_another_directory_gets_no_shard(new_cluster):
    """A node that has another directory at the same path gets no shard."""
    cluster, shared = with_accounts(new_cluster, 2)
    cluster.flags += ["--shared-dir", str(shared), "--cores", "4"]
    study = private_folder(shared / "study", "alice")
    cover = f"mount -t tmpfs -o uid={ACCOUNTS['alice']} tmpfs {study} && exec \"$@\""
    cluster.nodes[0].inside = lambda *words: ["unshare", "--mount", "sh", "-c", cover, "sh", *words]
    with cluster:
        alice = holder(cluster, "alice", study, "--role", "runner", "--account", "alice")
        # With one retry all leaves start at once, so n0 is tried too.
        assert alice.run("scatter", "--here", "--retries", "1", "--index", "6", "--leaf", "touch $COTERIE_SHARD; echo $COTERIE_NODE") == "n1\n" * 6
        assert len(list(study.iterdir())) == 6
        refused(alice, "scatter", "--here", "--on", "kubernetes.io/hostname=n0", "--index", "1", "--leaf", "true", says="another directory than the submitter's")


def test_a_pod_never_gets_the_id_of_an_account(new_cluster):
    """A pod gets other ids when an account turns out to have its usual ones."""
    cluster, _ = with_accounts(new_cluster, 1)
    with cluster:
        root = cluster.client()

        def ids():
            until("the last job's pods have gone", lambda: not root.json("get", "pods")["items"])
            return set(root.run("scatter", "--index", "1", "--leaf", "id -u", "--merge", "cat; id -u").split())

        usual = ids()
        with open("/etc/passwd", "a") as accounts:
            accounts.writelines(f"person{uid}:x:{uid}:{uid}::/nonexistent:/bin/sh\n" for uid in usual)
        assert ids() & usual == set()


#: Holds a lock while it writes in place, until the test lets it go. The lock ends with the last of its processes.
WRITER = """exec 9>lock; flock -n 9 || touch overlap; echo $COTERIE_NODE >> starts; echo begun > table
    until [ -e go ]; do sleep 0.05; done; echo ended >> table"""


@pytest.mark.parametrize(("rounds", "jobs"), [(1, 2), pytest.param(3, 5, marks=pytest.mark.long)])
def test_two_attempts_never_write_at_once(new_cluster, programs, rounds, jobs):
    """No attempt starts while the last one runs. A short outage stops nothing, and a long one moves the shard."""
    cluster, shared = with_accounts(new_cluster, 3, "--silent-node-grace", "15s", "--cores", "8", hosts=True, keep_pods=True)
    cluster.flags += ["--shared-dir", str(shared)]

    def restart(node, number):
        cluster.kill([node], number)
        return lambda: cluster.start([node])

    def cut_off(node):
        cluster.cut_off(node)
        return cluster.heal

    faults = [lambda node: restart(node, signal.SIGKILL), lambda node: restart(node, signal.SIGTERM), cut_off]
    plan = [(fault, is_long) for is_long in (False, True) for fault in faults] * rounds
    with cluster:
        key = holder(cluster, "alice", shared, "--role", "runner", "--account", "alice").environment["COTERIE_KEY_FILE"]

        def submit(name, *flags):
            client = Client(programs, private_folder(shared / name, "alice"), cluster["h1"].address, cluster.inside("h1", *as_user("alice")))
            client.environment["COTERIE_KEY_FILE"] = key
            client.run("scatter", "--here", "--detach", "--name", name, "--retries", "0", "--index", "1", "--leaf", WRITER, *flags)

        def starts(name):
            return (shared / name / "starts").read_text().split()

        for turn, (fault, is_long) in enumerate(plan if rounds > 1 else [plan[0], plan[3], plan[5]]):
            names = [f"j{turn}-{number}" for number in range(jobs)]
            for name in names:
                submit(name)
                until(f"{name} runs", lambda name=name: starts(name))
            node = starts(names[0])[0]
            struck = [name for name in names if starts(name) == [node]]
            submit(tied := f"tied{turn}", "--on", f"kubernetes.io/hostname={node}")
            until(f"{tied} runs", lambda tied=tied: starts(tied))
            end, others = fault(node), cluster.client(cluster.others(node))
            if is_long:
                until("the job says why it waits", lambda: "may still be writing" in others.run("--json", "gather", "show", struck[0])  # noqa: B023
                      or (shared / struck[0] / "overlap").exists())  # noqa: B023
                until("the shards have moved", lambda: all(len(starts(name)) > 1 for name in struck))  # noqa: B023
            end()
            cluster.await_agreement()
            for name in [*names, tied]:
                (shared / name / "go").touch()
                done = others.attempt("gather", "result", name)
                has_moved = is_long and name in struck
                facts = (done.returncode, (shared / name / "overlap").exists(), (shared / name / "table").read_text(), len(starts(name)))
                assert facts == (0, False, "begun\nended\n", 1 + has_moved), f"{name}: {facts}: {done.stderr}"
                assert (name, f"was stopped with its leaf on node {node}" in done.stderr) == (name, has_moved)


def test_a_firewall_that_refuses_does_not_start_a_second_writer(new_cluster, programs):
    """The other nodes take the refusal for the end of the agent and its pods, but its leaf runs until the lease expires."""
    cluster, shared = with_accounts(new_cluster, 3, "--silent-node-grace", "10s", hosts=True)
    cluster.flags += ["--shared-dir", str(shared)]
    with cluster:
        key = holder(cluster, "alice", shared, "--role", "runner", "--account", "alice").environment["COTERIE_KEY_FILE"]
        study = private_folder(shared / "study", "alice")
        alice = Client(programs, study, cluster["h1"].address, cluster.inside("h1", *as_user("alice")))
        alice.environment["COTERIE_KEY_FILE"] = key
        alice.run("scatter", "--here", "--detach", "--name", "j", "--index", "1", "--leaf", WRITER)
        (node,) = until("the shard runs", lambda: (study / "starts").read_text().split())
        for rule in ("-p tcp -j REJECT --reject-with tcp-reset", "-p udp -j REJECT"):
            hosts.run(cluster.inside(node, "iptables", "-A", "INPUT", "-i", "eth0", *rule.split()))
        hosts.run(cluster.inside(node, "iptables", "-A", "OUTPUT", "-o", "eth0", "-p", "udp", "-j", "DROP"))
        until("the shard has moved", lambda: len((study / "starts").read_text().split()) > 1)
        (study / "go").touch()
        cluster.client(cluster.others(node)).run("gather", "result", "j")
        assert not (study / "overlap").exists()


TRAIN = """import os, pathlib, random, sys, time
seed = int(sys.argv[1])
pathlib.Path("begun").touch()
while not os.path.exists("go"):
    time.sleep(0.02)
assert "COTERIE_NODE" not in os.environ or len(list(pathlib.Path("/dev").glob("nvidia[0-9]"))) == 1
pathlib.Path(f"model-{seed}").write_text(str(random.Random(seed).random()))
print(seed, random.Random(seed).random())
"""


def test_a_users_own_cluster_equals_a_serial_run_with_a_node_killed(programs):
    """An ordinary user's `coterie up` needs no setup. The manual's command equals a serial run, though a node is killed."""
    isolate_mounts()
    with workspace("/tmp") as directory:
        stand_ins.add_accounts(directory, ACCOUNTS)
        home, study, serial = (private_folder(directory / name, "alice") for name in ("home-alice", "study", "serial"))
        for folder in (study, serial):
            (folder / "train.py").write_text(TRAIN)
        (serial / "go").touch()
        expected = "".join(subprocess.check_output(["python3", "train.py", str(seed)], cwd=serial, text=True) for seed in range(1, 9))
        alice = Client(stand_ins.copy_programs(programs, directory), study, prefix=as_user("alice"))
        alice.environment |= {"HOME": str(home), "COTERIE_CDI_DIR": str(stand_ins.describe_gpus(directory))}
        alice.run("up", "--detach", "--data", str(home / "cluster"))
        try:
            words = ["scatter", "--here", "--gpus", "1", "--grid", "seed=1..8", "--leaf", "python3 train.py $seed"]
            with subprocess.Popen([*alice.program, *words], cwd=study, env=alice.environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as job:
                try:
                    until("a shard runs", lambda: (study / "begun").exists() or job.poll() is not None)
                    os.kill(int((home / "cluster/node1/lock").read_text().split()[0]), signal.SIGKILL)
                    (study / "go").touch()
                    assert (job.communicate(timeout=TIMEOUT)[0], job.returncode) == (expected, 0)
                finally:
                    job.kill()
            written, wanted = ({path.name: path.read_text() for path in folder.iterdir()} for folder in (study, serial))
            assert written == wanted
            assert alice.run("scatter", "--here", "--index", "1", "--leaf", "touch ~/written && ls -A ~/cluster; ls ../serial/go") == "../serial/go\n"
        finally:
            alice.run("down")


def test_no_gpu_is_shared_across_an_agent_restart(new_cluster):
    """8 shards of two jobs, and then pods, never share one of 3 devices, though the agent is restarted."""
    cluster, shared = with_accounts(new_cluster, 1, "--cores", "8", keep_pods=True)
    cluster.flags += ["--shared-dir", str(shared), "--cdi-dir", str(stand_ins.describe_gpus(cluster.directory))]
    study = private_folder(shared / "study", "alice")
    # The lock is on the device's number, and ends with its holder.
    leaf = """exec 9>lock-$(stat -c %t-%T /dev/nvidia[0-9]); flock -n 9 || touch shared; head -c1 /dev/nvidia[0-9] >/dev/null || exit 65
        touch began-$COTERIE_JOB-$COTERIE_SHARD; until [ -e go ]; do sleep 0.05; done
        echo $(ls /dev/nvidia[0-9] | wc -l) $CUDA_VISIBLE_DEVICES $(cat $LD_LIBRARY_PATH/libcuda.so.1)"""

    def restart():
        cluster.kill(["n0"])
        cluster.start(["n0"])

    def until_devices_are_free():
        """Leaves outlive their job for a moment, and the next job would get other devices than the first ones."""
        until("all leaves have gone", lambda: not any("-leaf-" in item["metadata"]["name"] for item in root.json("get", "pods")["items"]))

    with cluster:
        root, alice = cluster.client(), holder(cluster, "alice", study, "--role", "runner", "--account", "alice")
        for name in "ab":
            alice.run("scatter", "--here", "--gpus", "1", "--index", "4", "--detach", "--name", name, "--leaf", leaf)
        until("all devices are in use", lambda: len(list(study.glob("lock-*"))) == 3 <= len(list(study.glob("began-*"))))
        restart()
        (study / "go").touch()
        for name in "ab":
            assert alice.run("gather", "result", name) == "1 0 driver\n" * 4
        assert (len(list(study.glob("lock-*"))), (study / "shared").exists()) == (3, False)
        assert root.run("scatter", "--index", "1", "--leaf", "ls /dev | grep -c nvidia; true") == "0\n"

        refused(alice, "scatter", "--here", "--name", "more", "--index", "1", "--leaf", "ls /dev/nvidia1 || exit 65", says="exit code 65")
        until_devices_are_free()
        assert alice.run("gather", "retry", "more", "--gpus", "2") == "/dev/nvidia1\n"
        until_devices_are_free()
        small_pods.write_images(archive := str(cluster.directory / "images.tar"))
        root.run("image", "import", archive)
        in_image = "head -c1 /dev/nvidia0 | wc -c; ls /dev | grep nvidia; cat /opt/driver/* $LD_LIBRARY_PATH/libcuda.so.1"
        assert root.run("scatter", "--image", "localhost/small/plain:1", "--gpus", "1", "--index", "1", "--leaf", in_image).split() == ["1", "nvidia0", "nvidiactl", "driver", "driver"]
        manifest = {"apiVersion": "coterie.internal/v1alpha1", "kind": "ScatterGather", "metadata": {"name": "g"}, "spec": {"leaf": "true", "index": 1, "gpus": 2}}
        documents = json.dumps(manifest) + "\n---\n" + pod("p", "true", {"resources": {"limits": {"amd.com/gpu": 1}}})
        expanded = root.run("expand", "--for", "kubernetes", "-f", "-", stdin=documents)
        assert [line.strip() for line in expanded.splitlines() if "gpu" in line] == ["nvidia.com/gpu: 2", "amd.com/gpu: 1"]

        def start(name, count, resource="nvidia.com/gpu"):
            root.run("apply", "-f", "-", stdin=pod(name, "cd /dev; echo nvidia[0-9]; sleep 600", {"resources": {"limits": {resource: count}}}))

        def devices(name):
            return until(f"{name} runs", lambda: root.run("logs", name)).split()

        start("two", 2)
        held = devices("two")
        restart()
        start("one", 1)
        assert sorted(held + devices("one")) == ["nvidia0", "nvidia1", "nvidia2"]
        start("late", 2)
        start("amd", 1, "amd.com/gpu")
        for name, reason in (("late", "no node has 2 GPUs free"), ("amd", "has no amd.com/gpu")):
            until(f"{name} waits", lambda name=name, reason=reason: reason in root.run("--json", "get", "pod", name))
        root.run("delete", "pod", "two")
        assert devices("late") == held
