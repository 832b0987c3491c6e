"""How `up --hosts` drives ssh, and clusters whose ports this machine cannot reach."""

import contextlib
import hashlib
import json
import os
import pty
import select
import shlex
import subprocess
import termios
from pathlib import Path

import pytest
from access_log import write_log
from cluster import until
from ssh_desk import behind_a_jump_host, configure_sshd, machines, python, relays, running
from ssh_lab import ACCOUNTS, TIMEOUT

RELAY = ".local/state/coterie/logins/coterie@desk"
SQUARES = """
import coterie
with coterie.Executor() as pool:
    print(sum(pool.map(lambda n: n * n, range(100))))
    print(repr(pool.submit(int, "seven").exception()))
"""
#: Submits the second half of its calls when it gets a line.
WAITING_CALLS = """
import coterie, time
def square(n):
    time.sleep(0.2)
    return n * n
with coterie.Executor() as pool:
    print(pool.submit(square, 1).result(), flush=True)
    futures = [pool.submit(square, n) for n in range(10)]
    input()
    futures += [pool.submit(square, n) for n in range(10, 20)]
    print(sum(future.result() for future in futures))
"""
ASK_RELAY = """
import socket, sys
relay = socket.socket(socket.AF_UNIX)
relay.connect(sys.argv[1])
relay.sendall(sys.argv[2].encode() + b"\\n")
print(relay.recv(1)[0])
"""
GET_STATUS = """
import http.client, ssl, sys
port, authority, *token = sys.argv[1:]
context = ssl.create_default_context(cafile=authority) if authority else ssl._create_unverified_context()
console = http.client.HTTPSConnection("127.0.0.1", int(port), context=context, timeout=60)
console.request("GET", "/v1/status", headers={"Authorization": "Bearer " + open(token[0]).read().strip()} if token else {})
print(console.getresponse().status)
"""


@contextlib.contextmanager
def on_terminal(host, line, *, has_leader=True):
    """Yields the terminal, and a function that waits for a text and returns the output up to it.

    Without `has_leader`, the leader of the process group is outside the host's pid namespace, as under nsenter."""
    ours, theirs = pty.openpty()
    words = host.words(f"exec {'setsid --ctty --wait' if has_leader else 'env --default-signal=INT'} bash -c {shlex.quote(line)}", "ada")
    if not has_leader:
        words[1:2] = ["--ctty", "--wait", "env", "--ignore-signal=INT"]
    unread = ""

    def expect(text):
        nonlocal unread
        while text not in unread:
            assert select.select([ours], [], [], TIMEOUT)[0], f"no {text!r} in {unread!r}"
            unread += os.read(ours, 4096).decode()
        before, _, unread = unread.partition(text)
        return before

    with subprocess.Popen(words, stdin=theirs, stdout=theirs, stderr=theirs) as process:
        try:
            yield ours, expect
        finally:
            os.close(ours)
            os.close(theirs)
            process.kill()


def relaying(hosts):
    return [host for host in hosts if any(" host-relay " in line for line in host.processes())]


def test_commands_python_and_the_console_work_behind_a_jump_host(programs):
    """They share one connection, which leads only to the cluster, and which another user of the machine cannot use."""
    with behind_a_jump_host(programs, "lab1") as (desk, _, [host]):
        desk.run("coterie up --detach --hosts lab1")
        assert desk.run(python(SQUARES)) == "328350\nValueError(\"invalid literal for int() with base 10: 'seven'\")\n"
        desk.run("mkdir reads && seq 3 >reads/a && seq 400000 >reads/b")
        assert desk.run("""coterie scatter --files 'reads/*' --leaf 'wc -l <"$1"'""") == "3\n400000\n"
        # Several windows of the multiplexer, in both directions.
        data = desk.run("head -c 3000000 /dev/urandom | base64 | tee data")
        assert desk.run("coterie scatter --leaf cat <data | sha256sum").split()[0] == hashlib.sha256(data.encode()).hexdigest()
        assert len(relays(desk)) == 1

        answers = {place: desk.run(python(ASK_RELAY, f"{RELAY}/socket", place))
                   for place in (f"{host.address}:7630", f"{host.address}:22", "127.0.0.1:7630", "lab1")}
        assert list(answers.values()) == ["0\n", "13\n", "13\n", "13\n"], answers
        desk.run("chmod a+x . .local .local/state .local/state/coterie")
        desk.run(python(ASK_RELAY, f"/home/ada/{RELAY}/socket", f"{host.address}:7630"), "bob", code=1, says=["Permission denied"])
        desk.run(f"chmod a+x {RELAY}/.. {RELAY} && chmod a+w {RELAY}/socket")
        assert desk.attempt(python(ASK_RELAY, f"/home/ada/{RELAY}/socket", f"{host.address}:7630"), "bob").stdout == ""

        with running(desk, "coterie console --port 8443 --json") as console:
            shown = json.loads(console.stdout.readline())
            assert shown["url"] == "https://127.0.0.1:8443/"
            assert desk.run(python(GET_STATUS, 8443, shown["authorityFile"])) == "401\n"
            assert desk.run(python(GET_STATUS, 8443, shown["authorityFile"], shown["keyFile"])) == "200\n"
            desk.run(python(GET_STATUS, 8443, ""), "bob", code=1, says=["wrap_socket"])

        desk.run("coterie down")
        until("both ends of the relay have ended", lambda: not relays(desk) and not host.processes())
        desk.run("coterie status --timeout 20s", code=3, says=["lab1: its node does not run", "coterie up --detach --name coterie"])
        desk.run("coterie up --detach --name coterie && coterie ssh-relay coterie --idle 1s")
        until("the idle relay has ended", lambda: not relays(desk) and not relaying([host]))
        assert desk.run("coterie scatter --index 1 --leaf 'echo back'") == "back\n"


@pytest.mark.long
def test_jobs_survive_the_death_of_the_relays_host(programs):
    """The host falls silent, as at a power cut, during a job of the command line and one of Python."""
    with behind_a_jump_host(programs, "lab1", "lab2", "lab3") as (desk, _, hosts):
        desk.run("coterie up --detach --hosts lab1,lab2,lab3")
        job = "seq 40 | coterie scatter --args --parallel 2 --leaf 'sleep 0.5; echo $(($1 * $1))'"
        with running(desk, python(WAITING_CALLS)) as calls:
            assert calls.stdout.readline() == "1\n"
            with running(desk, job) as scatter:
                assert scatter.stdout.readline() == "1\n"
                [lost] = relaying(hosts)
                lost.firewall("-A INPUT -j DROP")
                lost.firewall("-A OUTPUT -j DROP")
                calls.stdin.write("\n")
                calls.stdin.flush()
                assert (scatter.stdout.read(), scatter.wait(TIMEOUT)) == ("".join(f"{n * n}\n" for n in range(2, 41)), 0)
            assert (calls.stdout.read(), calls.wait(TIMEOUT)) == ("2470\n", 0)
        assert len(relaying(host for host in hosts if host is not lost)) == len(relays(desk)) == 1


def test_dropped_logins_are_repeated_and_refused_ones_are_not(programs):
    with behind_a_jump_host(programs, "lab1", "lab2", "lab3") as (desk, gate, _):
        configure_sshd(gate, "MaxStartups 1")
        # A directory that everyone can write to ends each login before the programs are copied.
        desk.run("mkdir -m 777 open")
        failed = desk.attempt("coterie up --detach --hosts lab1,lab2,lab3 --data /home/ada/open/nodes")
        assert (failed.returncode, failed.stderr.count("everyone can write to /home/ada/open,")) == (1, 3), failed.stderr
        assert "MaxStartups" in gate.run("cat /tmp/sshd.log", "root")
        assert desk.run("ls -A open") == ""

        desk.run("echo >.ssh/authorized_keys; printf 'ControlMaster auto\\nControlPath /tmp/%%h\\nControlPersist 1h\\n' >>.ssh/config")
        desk.run("coterie up --detach --hosts lab1", code=1, says=["Permission denied"])
        until("sshd has logged the refusal", lambda: "authenticating user ada" in gate.run("cat /tmp/sshd.log", "root"))
        assert gate.run("grep -c 'authenticating user ada' /tmp/sshd.log", "root") == "1\n"


@pytest.mark.parametrize("has_leader", [True, pytest.param(False, marks=pytest.mark.long)])
def test_prompts_take_turns_and_leave_the_terminal_as_it_was(programs, has_leader):
    with machines(programs, "lab1", "lab2") as (desk, *_):
        desk.run("mkdir -m 777 open && ssh-keygen -qpN secret -f .ssh/id_ed25519 && printf 'Host lab2\\n  ProxyJump lab1\\n' >.ssh/config")
        up = "coterie up --detach --data /home/ada/open --hosts"
        lines = f"trap : INT; {up} lab1,lab2; echo end $?; {up} lab1; echo end $?; {up} lab1 --timeout 10s; echo end $?; read -r a; echo got $a"
        with on_terminal(desk, lines + "; read -r a", has_leader=has_leader) as (terminal, expect):
            settings = termios.tcgetattr(terminal)
            # Two hosts and a jump.
            for _ in range(3):
                expect("Enter passphrase")
                os.write(terminal, b"secret\n")
            assert expect("end 1").count("everyone can write") == 2
            expect("Enter passphrase")
            # ssh misses a signal that comes between its prompt and its read.
            until("ssh reads", lambda: "S+" in desk.run("ps -o stat= -C ssh").split())
            os.write(terminal, b"\x03")
            expect("end 130")
            assert "no answer through ssh" in expect("end 1")
            assert termios.tcgetattr(terminal) == settings
            os.write(terminal, b"this\n")
            expect("got this")


@pytest.mark.long
def test_hosts_that_are_off_are_dialled_together_and_the_relay_can_prompt(programs):
    with machines(programs, "lab1", "lab2", "lab3") as (desk, host, *off):
        for other in off:
            other.firewall("-A INPUT -j DROP")
        with on_terminal(desk, "coterie up --detach --hosts lab2,lab3; echo end $?; read -r a") as (_, expect):
            until("both logins are under way", lambda: sum("ssh -T " in line for line in desk.processes()) == 2)
            assert expect("end 1").count("Connection timed out") == 2
        desk.run("coterie up --detach --hosts lab1 && ssh-keygen -qpN secret -f .ssh/id_ed25519")
        desk.firewall("-A OUTPUT -p tcp --dport 7630:7631 -j REJECT")
        desk.run("coterie status", code=3, says=["lab1: ", "Permission denied"])
        with on_terminal(desk, "coterie status; echo end $?; read -r a") as (terminal, expect):
            expect("Enter passphrase")
            os.write(terminal, b"secret\n")
            expect("end 0")
        # The relay outlives that terminal.
        assert desk.run(python(SQUARES)).startswith("328350\n")
        assert relaying([host])


def test_the_programs_need_room_and_travel_compressed(programs):
    with machines(programs, "lab1") as (desk, host):
        size = int(desk.run("cat /home/bin/* | wc -c"))
        host.run(f"mkdir /run/small && mount -t tmpfs -o size={size + 10**6},mode=1777 tmpfs /run/small", "root")
        failed = desk.attempt("coterie up --detach --hosts lab1 --data /run/small")
        assert (failed.returncode, "MB free, and needs" in failed.stderr, "copying" in failed.stderr) == (1, True, False), failed.stderr
        assert host.run("ls -A /run/small") == ""

        # An empty file hides a program.
        host.run("touch /run/empty && mount --bind /run/empty /usr/bin/zstd", "root")
        up = desk.attempt("mkdir -m 770 team && coterie up --detach --hosts lab1 --data /home/ada/team --json")
        assert (up.returncode, "lab1: a group can write to /home/ada/team," in up.stderr) == (0, True), up.stderr
        assert 0 < json.loads(up.stdout)["hosts"][0]["copiedBytes"] < size * 0.6
        desk.run("coterie down --delete-data")


@pytest.mark.long
def test_the_apparmor_profile_in_the_error_covers_the_copied_programs(programs):
    with machines(programs, "lab1") as (desk, host):
        # The mount that shows Ubuntu's setting also keeps an ordinary user from mounting a pod's /proc.
        host.run("mount -t tmpfs tmpfs /proc/sys/kernel && echo 1 >/proc/sys/kernel/apparmor_restrict_unprivileged_userns", "root")
        paths = f"/var/tmp/coterie-{ACCOUNTS['ada']}/coterie/programs/*/coterie-{{init,unpack}}"
        desk.run("coterie up --detach --hosts lab1", code=1, says=[f'"{paths}" flags=(unconfined) {{ userns, }}', "--sandbox none"])


COPY_BY_JOB = """
import coterie, pathlib
print(coterie.connect().submit("cat", input=pathlib.Path("log"), bytes=4 << 20).result(), end="")
"""
COPY_BY_POOL = """
import coterie
text = open("log").read()
with coterie.Executor() as pool:
    print(*pool.map(str, [text[start:start + 50_000] for start in range(0, len(text), 50_000)]), sep="", end="")
"""


@pytest.mark.long
@pytest.mark.parametrize("is_relayed", [False, True])
def test_a_log_crosses_the_desks_link_compressed(programs, is_relayed):
    size = 20_000_000
    with machines(programs, "lab1", "lab2", "lab3") as (desk, *_):
        if is_relayed:
            desk.firewall("-A OUTPUT -o eth0 -p tcp ! --dport 22 -j REJECT --reject-with tcp-reset")
        desk.run("coterie up --detach --hosts lab1,lab2,lab3")
        shares = {}
        for name, line in {"scatter": "coterie scatter --leaf cat <log", "job": python(COPY_BY_JOB), "pool": python(COPY_BY_POOL)}.items():
            write_log(Path(f"/proc/{desk.pid}/root/home/ada/log"), size, seed=len(shares))
            before = desk.traffic()
            desk.run(f"{line} | cmp - log")
            shares[name] = [round((after - earlier) / size, 3) for earlier, after in zip(before, desk.traffic(), strict=True)]
        print("sent and received for each byte:", shares)
        assert max(map(max, shares.values())) <= 0.2
