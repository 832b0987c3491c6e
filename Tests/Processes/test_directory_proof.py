"""A job with --here and an absolute path runs only on the nodes that see the directory of its first node."""

from cluster import until
from test_host_sharing import ACCOUNTS, holder, private_folder, refused, with_accounts

WRITE = "sleep 0.3; echo $COTERIE_NODE >part$COTERIE_SHARD; echo $COTERIE_NODE"


def with_mounts(new_cluster, *mounts):
    """A cluster whose nodes have each run one of the commands on `$0`, the directory `study`, in mounts of their own."""
    cluster, shared = with_accounts(new_cluster, len(mounts))
    cluster.flags += ["--shared-dir", str(shared), "--cores", "8"]
    study = private_folder(shared / "study", "alice")
    for node, mount in zip(cluster.nodes, mounts, strict=True):
        node.inside = lambda *words, mount=mount: ["unshare", "--mount", "sh", "-c", f'{mount} && exec "$@"', str(study), *words]
    return cluster, study


def submitter(cluster):
    return holder(cluster, "alice", cluster.directory, "--role", "runner", "--account", "alice")


def test_jobs_in_a_row_use_the_same_one_of_several_local_directories(new_cluster):
    local = f'mount -t tmpfs -o uid={ACCOUNTS["alice"]} tmpfs "$0" && install -d -o alice "$0/data"'
    cluster, study = with_mounts(new_cluster, "true", local, local)
    with cluster:
        alice, root = submitter(cluster), cluster.client()
        job = ("scatter", f"--here={study}/data")
        count = (*job, "--index=1", "--leaf=cat part* | wc -l")
        # The client and n0 lack the directory.
        assert alice.run(*job, "--parallel=3", "--retries=1", "--index=6", "--leaf", WRITE, "--merge=cat; ls | wc -l") == "n1\n" * 6 + "6\n"
        assert alice.run(*count) == "6\n"

        root.run("cordon", "n1")
        refused(alice, *count, says="on node n1, which is down or cordoned, and no other node has that directory")
        assert alice.run(*job, "--on=kubernetes.io/hostname=n2", "--index=2", "--leaf", WRITE) == "n2\n" * 2
        root.run("uncordon", "n1")
        assert alice.run(*count) == "2\n"
        refused(alice, "scatter", f"--here={study}/absent", "--index=1", "--leaf=true", says="no node can run the job in its directory")


def test_all_nodes_of_a_shared_directory_take_part(new_cluster):
    """The first node cannot mark the directory, because it has it read-only."""
    cluster, study = with_mounts(new_cluster, 'mount --bind -o ro "$0" "$0"', "true")
    (study / "input").write_text("read\n")
    with cluster:
        alice = submitter(cluster)
        alice.run("scatter", f"--here={study}", "--detach", "--name=j", "--parallel=8", "--index=8", "--retries=1",
                  "--leaf=until [ -e go ]; do sleep 0.05; done; cat input")
        until("both nodes run shards", lambda: {shard["node"] for shard in (alice.ask("gather", "shards", "j", "--running") or {}).get("shards", [])} == {"n0", "n1"})
        (study / "go").touch()
        assert alice.run("gather", "result", "j") == "read\n" * 8
        # Another node stands in for those of the last job.
        alice.run("scatter", f"--here={study}", "--on=kubernetes.io/hostname=n0", "--index=1", "--leaf=true")
        cluster.client().run("cordon", "n0")
        done = alice.attempt("scatter", f"--here={study}", "--index=1", "--leaf=cat input")
        assert (done.returncode, done.stdout, done.stderr) == (0, "read\n", "")
        # With --here, the files that a background process writes in the directory are results.
        refused(alice, "scatter", f"--here={study}", "--index=1", "--leaf=sleep 600 >table &", says=f"was writing {study}/table")


def test_a_new_root_and_a_retry_keep_the_directory(new_cluster):
    local = f'mount -t tmpfs -o uid={ACCOUNTS["alice"]} tmpfs "$0"'
    cluster, study = with_mounts(new_cluster, "true", local)
    with cluster:
        alice = submitter(cluster)
        leaf = "touch began; until [ -e go ]; do sleep 0.05; done; [ -e mended ] && echo $COTERIE_NODE"
        alice.run("scatter", f"--here={study}", "--detach", "--name=j", "--index=4", "--retries=0", "--leaf", leaf, "--merge=cat; ls go")
        until("a shard runs", (study / "began").exists)
        cluster.client().run("delete", "pod", "gather-j-root")
        (study / "go").touch()
        assert alice.attempt("gather", "wait", "j").returncode != 0
        (study / "mended").touch()
        assert alice.run("gather", "retry", "j") == "n0\n" * 4 + "go\n"
