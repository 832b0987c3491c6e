"""Every shard starts from the same state. shard_contract/strict.toml has the simple cases."""

import pwd
import subprocess

import like_ssh
import pytest
import small_pods
import stand_ins

MODES = ["sandbox", "rootless", "like-ssh", "none"]
MAKE = """set -e; mkdir -p a/deep b ro many; echo 1 >a/deep/file; echo 2 >b/file; echo 3 >ro/file; echo 4 >top; ln -s top link; chmod 555 ro
cd many; seq 1100 | xargs touch"""
MAPPED = """import mmap, os
view = mmap.mmap(file := os.open("b/file", os.O_RDWR), 0); os.close(file); view[0:1] = b"x"
"""
#: More events than the kernel queues, and then a change.
FLOOD = """import os
for n in range(int(open("/proc/sys/fs/inotify/max_queued_events").read()) + 2): os.utime("top" if n % 2 else "many/1")
open("a/deep/file", "w").write("late")
"""
HARMS = [
    "echo x >>a/deep/file", "echo x >>a/deep/file", "cp -p b/file a/deep/file", "rm many/7", "touch -m a", "chmod 0 a/deep b/file",
    "ln a/deep/file $COTERIE_OUT/l; echo x >>$COTERIE_OUT/l; rm $COTERIE_OUT/l",
    "mkdir -p new/er; ln b/file new/er/l; echo x >>new/er/l; rm -r new",
    'python3 -c "$MAPPED"', 'python3 -c "$FLOOD"',
    "mv a c; mv b a; mv c b; echo x >>a/file", "echo x >>b/file; touch a/deep/new",
    "rm -r a; mkdir -p a/deep", "touch a/deep/new", "rm link; ln -s b link",
    "chmod 755 ro; echo x >ro/new; chmod 555 ro", "mkdir ${TMPDIR:-$HOME}/litter", "touch ../litter",
    'chmod -R u+w .; rm -rf "$PWD"', "echo x >>top", "true",
]
LOOK = """{ find . -mindepth 1 -printf '%p %y %m %s %T@ %l\\n' | sed -E 's/ d ([0-9]+) [0-9]+/ d \\1/' | sort; cat top */file a/deep/file
find .. ${TMPDIR:-$HOME} -maxdepth 1 -name litter; } | cksum"""


@pytest.fixture
def client(new_cluster, programs, mode):
    flags, settings = ["--sandbox", "none"] * (mode == "none"), {}
    if mode == "rootless":
        settings = {"user": pwd.getpwnam("nobody"), "programs": stand_ins.copy_programs(programs, new_cluster(1).directory)}
    with new_cluster(1, *flags, **settings) as cluster:
        if mode == "like-ssh":
            like_ssh.turn_on(cluster)
        yield cluster.client()


@pytest.mark.parametrize("mode", MODES)
def test_a_leaf_that_watches_for_changes_misses_none(client):
    """The costly restoring at the start makes the leaf watch, which the next shard checks."""
    (project := client.directory / "project").mkdir()
    subprocess.run(["sh", "-c", MAKE], cwd=project, check=True, timeout=60)
    warm_up = ["true", "touch many/*", "true"]
    is_watching = "grep -qs '^inotify' /proc/$PPID/fdinfo/*"
    lines = [*warm_up, *(f"{LOOK}; {line}".replace("\n", "; ") for line in (is_watching, *HARMS))]
    for source in (["--workdir=project"], ["--setup", MAKE], ["--cache-setup", "--setup", MAKE]):
        output = client.run("scatter", "--args", "--parallel=1", "--retries=0", f"--env=MAPPED={MAPPED}", f"--env=FLOOD={FLOOD}", *source,
                            "--leaf", 'eval "$1"', stdin="\n".join(lines), seconds=180).splitlines()
        assert output == output[:1] * (len(HARMS) + 1), source


@pytest.mark.parametrize("mode", ["sandbox"])
def test_caches_are_spared(client):
    leaf = """count() { mkdir -p "$1"; echo >>"$1/count"; wc -l <"$1/count"; }
    echo $(count ~/.cache/models) $(count "${XDG_CACHE_HOME:-$HOME/.cache}/other") $(count ~/.config) $(count /dev/shm/litter)"""
    for options in ([], ["--cache-setup", "--setup=mkdir ~/.cache"], ["--setup=export XDG_CACHE_HOME=/tmp/a/b"]):
        assert client.run("scatter", "--index=3", "--parallel=1", *options, "--leaf", leaf) == "1 1 1 1\n2 2 1 1\n3 3 1 1\n", options


@pytest.mark.parametrize("mode", ["sandbox"])
def test_bytecode_is_kept(client):
    """The first two shards compile a module: the second adds the hash of its source."""
    setup = "mkdir lib; echo >lib/a.py; echo >lib/b.py; echo >c.py; cd lib; python3 -c 'import a'"
    leaf = "PYTHONPATH=lib python3 -v -c 'import a, b, c' 2>&1 | grep -c '^# created' || true"
    assert client.run("scatter", "--index=4", "--parallel=1", "--setup", setup, "--leaf", leaf) == "2\n2\n0\n0\n"


@pytest.mark.parametrize("mode", ["sandbox", "like-ssh"])
def test_a_setups_daemon_keeps_its_files(client):
    """The server starts during the first shard. A shard's own files beside its socket and log are still removed."""
    setup = """cd "${TMPDIR:-/tmp}"; mkdir data
    setsid sh -c 'until [ -e go ]; do sleep 0.02; done; mkdir run
        exec redis-server --port 0 --unixsocket "$PWD/run/socket" --dir data --appendonly yes --appendfsync always' >log 2>&1 &"""
    leaf = """cd "${TMPDIR:-/tmp}"; test ! -e go; test ! -e run/litter; touch go
    until redis-cli -s run/socket ping >/dev/null 2>&1; do sleep 0.02; done; touch run/litter
    echo $(redis-cli -s run/socket incr n) $(cat data/*/*.aof | grep -ci incr) $(grep -ci 'ready to accept' log) $(ls data/* | wc -l)"""
    output = client.run("scatter", "--index=3", "--parallel=1", "--retries=0", "--shard-timeout=30s", "--setup", setup, "--leaf", leaf)
    assert output == "1 1 1 3\n2 2 1 3\n3 3 1 3\n"


@pytest.mark.parametrize("mode", ["sandbox"])
def test_the_setups_variables_arrive_however_it_ends(client):
    small_pods.write_images(archive := str(client.directory / "images.tar"))
    client.run("image", "import", archive)
    setups = ["export A=1; trap 'echo bye' EXIT; exit 0", "export A=1; false || exec true", "export A=1; exec >/dev/null; (A=2; exit 0)",
              "echo 'export A=1; trap : EXIT; exec true' >script; . ./script", "IFS=_; set -a; A=1; exit"]
    for shell in ([], ["--shell=dash"], ["--image=localhost/small/plain:1"]):
        for setup in setups:
            assert client.run("scatter", "--index=1", *shell, "--setup", setup, "--leaf", "echo $A") == "1\n", (shell, setup)
        failed = client.attempt("scatter", "--index=1", *shell, "--setup", "trap : EXIT; exit 3", "--leaf", "true")
        assert failed.returncode == 1 and "exit code 3" in failed.stderr
    for options in (["--cache-setup"], ["--cache-setup"], ["--stream-leaf"]):
        assert client.run("scatter", *options, "--setup=export A=1", "--leaf", "while read -r line; do echo $A; done", stdin="x\n") == "1\n"
    exported = "stop() { exit 0; }; export -f stop; exit"
    assert client.run("scatter", "--index=1", "--setup", exported, "--leaf", "echo 1; stop; echo 2") == "1\n"
    assert client.run("scatter", "--index=1", "--shell=python3", "--setup=open('made', 'w').write('1')", "--leaf=print(open('made').read())") == "1\n"
