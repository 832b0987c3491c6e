"""The owner of a cluster over ssh: their own ssh connections, their login, their environment and the hints that they get."""

import contextlib
import re
import shlex

import pytest
from cluster import until
from ssh_desk import HOME_POD, behind_a_jump_host, job, machines, python, relays, running
from ssh_lab import TIMEOUT

AGAIN = "coterie up --detach --name coterie"
NODE = "coterie scatter --index 1 --leaf 'echo $COTERIE_NODE'"
CACHED = "seq 3 | coterie scatter --cache --args --leaf 'echo $(($1 * $1))'"
KEY = ".local/state/coterie/logins/coterie.key"
OWN_TOOLS = """
set -e
python3 -m venv --without-pip env
echo 'export PATH=$HOME/env/bin:$PATH; umask 077' >.bashrc
printf '#!/bin/sh\\necho own gzip\\n' >env/bin/gzip; cp env/bin/gzip env/bin/coterie; chmod +x env/bin/*[pe]
site=$(python3 -m site --user-site); mkdir -p $site data; echo 'print("personal")' >$site/personal.py
"""
MANIFEST = '{"apiVersion": "coterie.internal/v1alpha1", "kind": "ScatterGather", "metadata": {"name": "twice"}, "spec": {"leaf": "true", "input": "1", "lines": 1}}'
CALLS = """
import coterie
with coterie.Executor(1) as pool:
    print(pool.submit(abs, -1).result(), flush=True)
    input()
    print(sum(pool.map(abs, range(10))))
"""


def expire(desk, after="1s"):
    """Replaces the login's credential by one that ends soon, and returns a function that waits for that."""
    desk.run(f"rm -f short.key; coterie credential create --role admin --expires {after} --file short.key && cp short.key {KEY}")
    before = desk.json("coterie clusters")["logins"]
    return lambda: until("it has expired", lambda: desk.json("coterie clusters")["logins"] != before
                         or "expired" in desk.attempt("coterie --key short.key status").stderr, 120)


def test_jobs_have_the_owners_environment_and_nobody_else_gets_at_it(programs):
    with behind_a_jump_host(programs, "lab1") as (desk, _, [host]):
        desk.run(OWN_TOOLS)
        desk.run("coterie up --detach --hosts lab1 --cores 2", says=["lab1: jobs find these programs", " gzip ", " python3 ", AGAIN + " --like-ssh"])
        assert desk.run(job("echo $HOME; command -v gzip")) == "/tmp\n/usr/bin/gzip\n"
        desk.run(CACHED)

        assert "jobs find these" not in desk.attempt(AGAIN + " --login-env").stderr
        line = "gzip; python3 -c 'import sys; print(sys.prefix)'; /usr/bin/python3 -m personal; echo ~ $USER $(umask); echo 1 >>~/data/count"
        expected = desk.run(f"ssh lab1 {shlex.quote(line)}")
        assert expected == "own gzip\n/home/ada/env\npersonal\n/home/ada ada 0077\n"
        for flags in ("", "--strict", "--strict --cache-setup --setup true", "--here"):
            assert desk.run(job(line, flags)) == expected, flags
        assert desk.run(job("true", "--merge gzip") + "; wc -l <data/count") == "own gzip\n5\n"
        desk.run(CACHED, says=["reused 0 of 3", "--login-env"])
        desk.run(f"for _ in 1 2; do coterie apply -f - <<<{shlex.quote(MANIFEST)}; done")
        host.run("mkdir /tmp/study")
        assert desk.run(job("pwd", "--here /tmp/study")) == "/tmp/study\n"

        desk.run(job("sleep 600", "--detach --name own"))
        until("its leaf runs", lambda: desk.attempt("coterie exec gather-own-leaf-0 -- true").returncode == 0)
        for permission in ("pods", "jobs"):
            desk.run(f"coterie credential create --allow {permission},read --file {permission}.key")
            other = f"export COTERIE_KEY_FILE={permission}.key; "
            for attempt in ("exec gather-own-leaf-0 -- true", "cp .bashrc gather-own-leaf-0:/home/ada/x", "gather retry own --leaf id",
                            f"apply -f - <<<{shlex.quote(HOME_POD)}"):
                desk.run(f"{other}coterie {attempt}", code=125 if attempt.startswith("exec") else 5)
            assert desk.run(other + job("echo $HOME; touch /home/ada/x || cat /home/ada/.ssh/id* || echo refused")) == "/tmp\nrefused\n"
        desk.run("coterie gather cancel own && coterie gather delete own && " + job("true", "--name own"))

        expire(desk)()
        assert desk.run(job("gzip"), says=["renewing the login coterie"]) == "own gzip\n"
        assert desk.run(f"{AGAIN} --unset login-env >&2; {job('echo $HOME')}") == "/tmp\n"


@pytest.mark.long
def test_the_login_renews_itself_unless_it_was_revoked(programs):
    with behind_a_jump_host(programs, "lab1", "lab2", "lab3") as (desk, _, hosts):
        desk.run("coterie up --detach --hosts lab1,lab2,lab3")
        for line, rest in (("(echo 1; cat) | coterie scatter --lines 1 --leaf cat", "2\n"), (python(CALLS), "45\n")):
            wait = expire(desk, "30s")
            desk.run(CACHED, says=["reused 0 of 3"])
            with running(desk, line) as client:
                assert client.stdout.readline() == "1\n"
                wait()
                assert (client.communicate("2\n", TIMEOUT)[0], client.returncode) == (rest, 0)
            desk.run(CACHED, says=["reused 3 of 3"])

        expire(desk)()
        hosts[1].run("cp short.key /var/tmp/coterie-*/coterie/data/login.key; XDG_STATE_HOME=/tmp/state coterie status", says=["renewing"])
        expire(desk)()
        desk.run("coterie use --none; COTERIE_CLUSTER=coterie coterie status", says=["renewing"])
        assert [login["current"] for login in desk.json("coterie clusters")["logins"]] == [False]

        desk.run("coterie use coterie")
        revoked = desk.json("coterie credential create --role admin --file last.key")["id"]
        desk.run(f"coterie credential revoke {revoked}; cp last.key {KEY}")
        desk.run("coterie status", code=5, says=["cannot be renewed", "revoked", AGAIN])
        desk.run(python(CALLS), code=1, says=["cannot be renewed"])
        assert revoked not in desk.run(f"{AGAIN} && coterie credential list")


@pytest.mark.long
@pytest.mark.parametrize("jump", ["ProxyJump labgate", "ProxyCommand ssh -W %h:%p labgate", "ProxyJump labgate,lab2"])
def test_the_users_own_connections_are_untouched(programs, jump):
    """With each setting, once when the relay connects first, and once when the user does."""
    settings = [f"ControlMaster {value}" for value in ("no", "yes", "ask", "autoask", "auto", "auto\nControlPersist 2")]
    agent = "export SSH_AUTH_SOCK=/tmp/agent SSH_ASKPASS=true SSH_ASKPASS_REQUIRE=force; "
    own = [f"ssh -A {host} 'ssh-add -l | grep -c ED25519; cat'" for host in ("labgate", "lab1")]
    with machines(programs, "labgate", "lab1", "lab2") as (desk, *_):
        desk.firewall("-A OUTPUT -o eth0 -p tcp ! --dport 22 -j REJECT --reject-with tcp-reset")
        desk.run(agent + "rm .bashrc; ssh-agent -a /tmp/agent && ssh-add && seq 300000 >file && coterie up --detach --hosts lab1")
        for setting in settings if jump == "ProxyJump labgate" else settings[-2:]:
            desk.run(f"echo '{setting}\nControlPath /tmp/master-%h\nHost lab1\n{jump}' >.ssh/config")
            with contextlib.ExitStack() as stack:
                desk.run(agent + "coterie status")
                assert relays(desk) and "master-" not in desk.run("ls /tmp"), setting
                sessions = []
                for line in own:
                    sessions.append(stack.enter_context(running(desk, agent + line)))
                    assert sessions[-1].stdout.readline() == "1\n", setting
                copy = stack.enter_context(running(desk, agent + "scp -l 1000 file lab1:copy && cmp file copy"))
                for end in ("coterie logout coterie", f"{AGAIN} && coterie status && coterie down", f"{AGAIN} && coterie ssh-relay coterie --idle 1s"):
                    desk.run(agent + end)
                    until("the relay has ended", lambda: not relays(desk))
                assert copy.wait(TIMEOUT) == 0, setting
                for session in reversed(sessions):
                    assert (session.communicate("alive\n", TIMEOUT)[0], session.returncode) == ("alive\n", 0), setting
            until("the user's masters have ended", lambda: "master-" not in desk.run("ls /tmp"))


@pytest.mark.long
def test_hints_work_when_they_are_followed(programs):
    def hint(line, pattern, user="ada"):
        said = desk.attempt(line, user).stderr
        assert (found := re.search(pattern, said)), said
        return found

    with behind_a_jump_host(programs, "lab1", "lab2") as (desk, *_):
        desk.run("coterie up --detach --name study --hosts lab1")
        desk.run("coterie up --detach --nodes 1 && coterie down", says=["jobs run on this machine", "coterie use study"])
        desk.run("coterie down", code=3)
        desk.run(python("import coterie; coterie.connect()"), code=1, says=["coterie use study"])
        desk.run(hint(NODE, "reach one with: (.*?);")[1])
        assert desk.run(NODE) == "lab1\n"
        desk.run("coterie down")
        desk.run(hint(NODE + " --timeout 10s", r"start its nodes with: (.*)\)")[1])
        desk.run(hint("coterie up --detach --hosts lab2", r"founding a second cluster.*instead: (.*)\)")[1])
        assert len(desk.json("coterie members")["members"]) == 2

        login = "coterie login " + desk.json("coterie token login --role runner")["token"]
        tunnel, address = hint(login, r"running: (ssh .*) HOST, and log in with (.*)\)", "bob").groups()
        desk.run(f"{tunnel} -f labgate &>/dev/null && {login} {address}", "bob")
        assert desk.run(job("echo shared") + "; echo | " + python(CALLS), "bob") == "shared\n1\n45\n"


@pytest.mark.long
@pytest.mark.parametrize("count", [2, 3])
def test_up_mends_a_cluster_whose_hosts_all_have_new_addresses(programs, count):
    names = ["lab1", "lab2", "lab3"][:count]
    with behind_a_jump_host(programs, *names) as (desk, gate, hosts):
        desk.run(f"coterie up --detach --hosts {','.join(names)} && {CACHED}")
        for host in hosts:
            host.run("ip address flush dev eth0", "root")
        for host in hosts:
            host.run(f"ip address add {host.address}0/24 dev eth0", "root")
            gate.run(f"sed -i 's/ {host.name}$/0&/' /etc/hosts", "root")
        assert [host["address"] for host in desk.json(AGAIN)["hosts"]] == [f"{host.address}0:7630" for host in hosts]
        desk.run(CACHED, says=["reused 3 of 3"])
