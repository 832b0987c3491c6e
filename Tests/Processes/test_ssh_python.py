"""`ssh://` addresses, from a laptop that has Python and ssh, but neither /proc nor the program `coterie`."""

import contextlib
import shlex
import shutil

from cluster import REPOSITORY, until
from ssh_desk import behind_a_jump_host, configure_sshd, machines, running
from ssh_lab import TIMEOUT

KEY = "/var/tmp/coterie-*/coterie/data/login.key"
PROGRAMS = """
import os
os.environ["EARLY"] = "set"
import coterie, pathlib
data = os.urandom(3_000_000)
with coterie.Executor(1) as pool:
    print(pool.submit(lambda: list(map(dict(os.environ).get, ["EARLY", "SECRET"]))).result())
    print(pool.submit(bytes.swapcase, data).result() == data.swapcase(), repr(pool.submit(pathlib.Path.with_suffix, pathlib.Path("a"), ".b").result()))
cluster = coterie.connect()
print(cluster.submit("echo $1", args=["job"]).result(), end="")
with cluster.lock("one", timeout=60):
    cluster.queue("q").put("item")
with cluster.queue("q").reserve(60) as item:
    print(item.text)
"""
#: Makes one call, and another for each line.
CALLS = """
import coterie, logging, sys
logging.basicConfig(stream=sys.stdout, format="%(message).40s")
with coterie.Executor(1, cluster=sys.argv[1]) as pool:
    print(pool.submit(abs, -1).result(), flush=True)
    for line in sys.stdin:
        print(pool.submit(abs, -int(line)).result(), flush=True)
"""
CONNECT = """
import coterie, sys
for url in sys.argv[1:]:
    try:
        with coterie.connect(url) as cluster:
            print(cluster.submit("echo $COTERIE_SHARD", index=1).result(), end="")
    except coterie.CoterieError as error:
        print(error.code, error)
"""
FORK_AND_INTERRUPT = """
import coterie, os, signal, time
cluster = coterie.connect("ssh://lab1")
if not (child := os.fork()):
    cluster.queue("forked").put("child")
    raise SystemExit
os.waitpid(child, 0)
try:
    os.killpg(0, signal.SIGINT)
    time.sleep(60)
except KeyboardInterrupt:
    with cluster.queue("forked").reserve(60) as item:
        print(item.text)
"""


def laptop(source, *arguments, like_windows=True):
    words = ["python3", "-c", "import like_windows\n" * like_windows + source, *arguments]
    return "exec env PATH=/usr/bin:/bin PYTHONPATH=/home/python XDG_STATE_HOME=/nowhere " + shlex.join(words)


def make_laptop(desk):
    shutil.copy(REPOSITORY / "clients/python/tests/like_windows.py", f"/proc/{desk.pid}/root/home/python")
    desk.run("mount -t tmpfs none /proc", "root")


def relays(host):
    return host.attempt("pgrep -f '^[^ ]*/coterie host-relay '").stdout.split()


def logins(host, outcome="Accepted publickey"):
    return host.run("cat /tmp/sshd.log", "root").count(outcome)


@contextlib.contextmanager
def calls(desk, url):
    """Yields a function that starts a call, and one that returns the next line."""
    def start(number):
        client.stdin.write(f"{number}\n")
        client.stdin.flush()

    with running(desk, laptop(CALLS, url)) as client:
        assert client.stdout.readline() == "1\n"
        yield start, client.stdout.readline
        assert (client.communicate("", TIMEOUT)[0], client.returncode) == ("", 0)


def test_programs_work_and_outlast_the_tunnel_the_network_and_the_login(programs):
    with behind_a_jump_host(programs, "lab1") as (desk, _, [host]):
        make_laptop(desk)
        assert "has no cluster of up --hosts (start one" in desk.run(laptop(CONNECT, "ssh://lab1"))
        host.run("coterie up --detach --hosts lab1 --cores 2")
        before = logins(host)
        assert desk.run("export SECRET=inherited COTERIE_URL=ssh://lab1; " + laptop(PROGRAMS)) == "['set', None]\nTrue PosixPath('a.b')\njob\nitem\n"
        assert logins(host) == before + 1
        assert desk.run(laptop(FORK_AND_INTERRUPT, like_windows=False)) == "child\n"
        assert logins(host) == before + 3
        until("the tunnels end with their programs", lambda: not relays(host))

        with calls(desk, "ssh://ada@lab1:22/coterie") as (start, line):
            assert desk.run("ss --no-header --listening --tcp --unix | grep -v :ssh", code=1) == ""
            host.run(f"kill -9 {relays(host)[0]}")
            start(2)
            assert line() == "2\n"
            desk.firewall("-I OUTPUT -o eth0 -p tcp -j REJECT --reject-with tcp-reset")
            start(3)
            assert line().startswith("coterie: waiting up to an hour")
            desk.firewall("-D OUTPUT 1")
            assert line() == "3\n"

        host.run(f"coterie credential create --role admin --expires 10s --file short.key && cp short.key {KEY}")
        with calls(desk, "ssh://lab1") as (start, line):
            until("the login has expired", lambda: "expired" in host.attempt("coterie --key short.key status").stderr)
            start(2)
            assert line() == "2\n"
        revoked = host.json("coterie credential create --role admin --file last.key")["id"]
        host.run(f"coterie credential revoke {revoked} && cp last.key {KEY}")
        assert "the login cannot be renewed: lab1: it was revoked" in desk.run(laptop(CONNECT, "ssh://lab1"))


def test_hosts_and_clusters_are_chosen_by_their_addresses(programs):
    with machines(programs, "lab1", "lab2") as (desk, first, second):
        make_laptop(desk)
        configure_sshd(first, "-e 'Port 22\\nPort 2222'")
        first.run("coterie up --detach --hosts lab1 --workers lab2 --cores 1")
        with calls(desk, "ssh://lab2,ssh://lab1:2222") as (start, line):
            second.run(f"kill $(pgrep -ox sshd) {relays(second)[0]}", "root")
            start(2)
            assert line() == "2\n"
            assert relays(first)

        first.run("coterie up --detach --hosts lab1 --name study --data /tmp --cores 1")
        several, unknown, named = desk.run(laptop(CONNECT, "ssh://lab1", "ssh://lab1/other", "ssh://lab1/study")).splitlines()
        assert "has several clusters" in several and "one of: /coterie, /study" in several
        assert "has no cluster other" in unknown and named == "0"
        first.run("coterie down study")
        assert "its node does not run (where you started the cluster, run: coterie up --detach --name study)" in desk.run(
            laptop(CONNECT, "ssh://lab1/study"))


def test_the_rules_for_logins_hold(programs):
    with machines(programs, "labgate", "lab1") as (desk, _, host):
        make_laptop(desk)
        configure_sshd(host)
        desk.run("printf 'Host lab1\\nProxyJump labgate\\n' >.ssh/config")
        host.run("coterie up --detach --hosts lab1 --cores 1")
        assert desk.run(laptop(CONNECT, *["ssh://bob@lab1"] * 3)).count("Permission denied") == 3
        assert logins(host, "authenticating user bob") == 1

        desk.run("printf 'Host *\\nControlMaster auto\\nControlPath /tmp/master-%%h\\nControlPersist 600\\nForwardAgent /tmp/agent\\n' >>.ssh/config")
        desk.run("ssh-agent -a /tmp/agent")
        with calls(desk, "ssh://lab1"):
            assert "master-" not in desk.run("ls /tmp")
            assert "SSH_AUTH_SOCK" not in host.run(f"cat /proc/{relays(host)[0]}/environ")
        assert "/agent." in desk.run("ssh lab1 printenv SSH_AUTH_SOCK 2>/dev/null")
        before = logins(host)
        assert (desk.run(laptop(CONNECT, "ssh://lab1")), logins(host)) == ("0\n", before)
        desk.run("kill -STOP $(ssh -O check lab1 2>&1 | tr -dc 0-9)")
        assert (desk.run(laptop(CONNECT, "ssh://lab1", like_windows=False)), logins(host)) == ("0\n", before + 1)
