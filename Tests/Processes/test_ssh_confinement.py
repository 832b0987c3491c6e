"""Under ForceCommand, sshd ignores the command of a key's line. No file that such a host reads may admit a tunnel's key."""

import json
import shlex
from pathlib import Path

import pytest
import releases
from cluster import until
from ssh_desk import configure_sshd, machines, running
from ssh_firewalls import REFUSE, admit_only
from ssh_lab import install_programs
from test_ssh_lifetime import AGAIN, NODE
from test_ssh_tunnels import KEYS, OWN_KEYS, cluster_lines, logins

UP = "coterie up --detach --no-autostart --hosts lab1,lab2 --through-ssh"
SHELL = "would give the cluster's key a shell, as under ForceCommand"
#: Like the wrappers that record sessions.
WRAPPER = 'exec "$SHELL" -c "$SSH_ORIGINAL_COMMAND"'
#: Leaves no sign in the session.
SILENT_WRAPPER = 'exec env -u SSH_ORIGINAL_COMMAND "$SHELL" -c "$SSH_ORIGINAL_COMMAND"'


def force_command(host, wrapper=WRAPPER, only_for=None):
    host.run(f"echo {shlex.quote(wrapper)} >/etc/wrapper", "root")
    match = f"Match Address {only_for.address}\n" if only_for else ""
    configure_sshd(host, shlex.quote(match + "ForceCommand sh /etc/wrapper"))


def own_keys_file(host):
    host.run("cp -a /home/ada/.ssh /tmp/ssh && mount --bind /tmp/ssh /home/ada/.ssh", "root")


def bars(host):
    return [name for name in host.run("ls .ssh").split() if "coterie-barred" in name]


def try_key(client, owner, target):
    """What ssh prints when `client` asks `target` for a command, with the key of the tunnel to `owner`."""
    key = json.loads(owner.run(f"cat {NODE}/data/tunnels/own.json"))["private"]
    done = client.attempt(f"(umask 077; printf %s {shlex.quote(key)} >/tmp/key); "
                          f"ssh -F /dev/null -o IdentitiesOnly=yes -o BatchMode=yes -i /tmp/key {target.name} echo a shell")
    return done.stdout + done.stderr


def assert_refused(client, owners, target):
    for owner in owners:
        assert "Permission denied" in try_key(client, owner, target)


def assert_job_runs(desk, host):
    assert desk.run(f"coterie scatter --on kubernetes.io/hostname={host.name} --index 1 --leaf 'echo $COTERIE_NODE'") == host.name + "\n"


@pytest.mark.parametrize("wrapper", [WRAPPER, SILENT_WRAPPER], ids=["plain", "silent"])
def test_a_host_with_a_forced_command_only_logs_in_to_others(programs, wrapper):
    with machines(programs, "lab1", "lab2") as (desk, *hosts):
        desk.run(OWN_KEYS)
        own_keys_file(hosts[0])
        force_command(hosts[0], wrapper)
        for host in hosts:
            admit_only(host, 22, REFUSE)
        done = desk.attempt(UP)
        assert done.returncode == 0, done.stderr
        assert_refused(desk, hosts, hosts[0])
        assert f"lab1: the other hosts cannot log in there: its sshd {SHELL}" in done.stderr
        assert "authorized_keys on lab2 has a key" in done.stdout
        hosts[0].run(f"cmp {KEYS} own-keys")
        assert len(cluster_lines(hosts[1])) == 1
        assert_job_runs(desk, hosts[0])

        hosts[0].run("sed -i /ForceCommand/d /etc/lab-sshd", "root")
        configure_sshd(hosts[0])
        assert "authorized_keys on lab1, lab2 has a key" in desk.run(AGAIN)
        assert (len(cluster_lines(hosts[0])), bars(hosts[0])) == (1, [])


def test_up_explains_a_shared_home_without_a_way_and_leaves_nothing(programs):
    with machines(programs, "lab1", "lab2") as (desk, *hosts):
        desk.run(OWN_KEYS)
        for host in hosts:
            admit_only(host, 22, REFUSE)
        # At first one host has the wrapper, and then both.
        for host in hosts:
            force_command(host)
            desk.run(UP, code=1, says=[SHELL, "neither host admits the other's login", "nothing is left"])
            desk.run(f"cmp {KEYS} own-keys && ! ls .ssh | grep coterie")


@pytest.mark.parametrize("is_read_only", [False, True])
def test_a_later_host_takes_the_lines_out_of_a_shared_home(programs, is_read_only):
    """The ports are open, so no pair needs a login."""
    with machines(programs, "lab1", "lab2", "lab3") as (desk, *hosts):
        desk.run(OWN_KEYS)
        force_command(hosts[2])
        if is_read_only:
            hosts[2].run("mount --bind -o ro /home/ada/.ssh /home/ada/.ssh", "root")
        desk.run(UP)
        assert len(cluster_lines(desk)) == 2
        desk.run(AGAIN + " --workers lab3", says=[f"{host.name}: the other hosts cannot log in there" for host in hosts])
        assert_refused(desk, hosts, hosts[2])
        desk.run("coterie remove lab3")
        desk.run(AGAIN, says=[SHELL, "coterie-barred"])
        desk.run(f"cmp {KEYS} own-keys")
        desk.run("coterie down --delete-data")
        assert bars(desk) == []


def test_a_command_that_is_forced_only_on_another_host_withdraws_the_line(programs):
    with machines(programs, "lab1", "lab2") as (desk, *hosts):
        own_keys_file(hosts[0])
        for host in hosts:
            admit_only(host, 22, REFUSE)
        desk.run(UP)
        force_command(hosts[0], only_for=hosts[1])
        hosts[1].firewall(f"-I INPUT -s {hosts[0].address} -p tcp --syn -j REJECT")
        for host in hosts:
            host.attempt("kill " + " ".join(logins(host)), "root")
        until("the line is gone", lambda: not cluster_lines(hosts[0]))
        hosts[1].firewall("-D INPUT 1")
        desk.run(AGAIN, says=["lab1: the other hosts cannot log in there", "coterie-barred"])
        assert_refused(hosts[1], hosts, hosts[0])


def test_only_a_proven_host_keeps_its_line_without_a_new_proof(programs):
    with machines(programs, "lab1", "lab2") as (desk, *hosts):
        no_login = "-I INPUT -i lo -p tcp --dport 22 -j REJECT"
        hosts[0].firewall(no_login)
        desk.run(UP, says=["lab1: the other hosts cannot log in there: nothing proves", "Connection refused"])
        lines = cluster_lines(desk)
        hosts[1].firewall(no_login)
        assert "authorized_keys on lab2 has a key" in desk.run(AGAIN)
        assert len(lines) == 1 and cluster_lines(desk) == lines


def test_an_up_that_is_killed_during_the_proof_leaves_no_line(programs):
    with machines(programs, "lab1", "lab2") as (desk, *hosts):
        desk.run(OWN_KEYS)
        hold = "case $SSH_CLIENT in " + hosts[0].address + "*) touch probing; until test -e go; do sleep 0.1; done;; esac; "
        force_command(hosts[0], hold + SILENT_WRAPPER)
        with running(desk, "echo $$; exec " + UP) as up:
            pid = up.stdout.readline().strip()
            until("lab1 logs in to itself", lambda: desk.attempt("test -e probing").returncode == 0)
            lines = cluster_lines(desk)
            assert lines and all(line.endswith("-probe") for line in lines)
            desk.run(f"kill -KILL {pid}; touch go")
        until("nothing is left", lambda: not any(host.processes() or host.run("ls -A /var/tmp") for host in hosts))
        desk.run(f"cmp {KEYS} own-keys && ! ls .ssh | grep coterie")


@pytest.mark.long
@pytest.mark.deadline(releases.BUILD_TIMEOUT)
@pytest.mark.parametrize("stops", [False, True], ids=["running", "stopped"])
def test_up_removes_the_lines_of_0_7_0(programs, previous_programs, stops):
    """The home is shared, so the keys of both hosts have a shell on the first."""
    with machines(previous_programs, "lab1", "lab2") as (desk, *hosts):
        desk.run(OWN_KEYS)
        force_command(hosts[0])
        desk.run(UP)
        assert all("a shell" in try_key(desk, owner, hosts[0]) for owner in hosts)
        if stops:
            desk.run("coterie down")
        desk.run("mv /home/bin /home/earlier", "root")
        install_programs(programs, Path(f"/proc/{desk.pid}/root/home"))
        desk.run(AGAIN, says=[SHELL])
        assert_refused(desk, hosts, hosts[0])
        desk.run(f"cmp {KEYS} own-keys")
        assert_job_runs(desk, hosts[0])
