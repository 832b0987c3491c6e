"""Ordinary users' clusters on hosts with a real sshd and one shared home."""

import json
import re
import signal
import subprocess
from pathlib import Path

import pytest
from cluster import until
from ssh_lab import ACCOUNTS, TIMEOUT, install_programs, lab

UP = "coterie up --detach --hosts lab1,lab2,lab3"
USUAL = f"/var/tmp/coterie-{ACCOUNTS['ada']}"
SUM = "seq 4 | coterie scatter --args --leaf 'echo $(($1 * $1))'"


@pytest.fixture
def machines(programs):
    with lab(dict.fromkeys(["desk", "lab1", "lab2", "lab3"])) as (home, machines):
        install_programs(programs, home)
        yield machines


@pytest.fixture
def desk(machines):
    """The user's own machine, which runs no node."""
    return machines[0]


@pytest.fixture
def hosts(machines):
    return machines[1:]


def states(document):
    return {host["host"]: host["state"] for host in document["hosts"]}


def nothing_runs(hosts, user="ada"):
    for host in hosts:
        until(f"no process is left on {host.name}", lambda host=host: not host.processes(user))


def nothing_is_left(hosts):
    nothing_runs(hosts)
    for host in hosts:
        assert host.run("ls -A /var/tmp") == ""


def members(desk):
    return {member["name"]: member for member in desk.json("coterie members")["members"] if member["state"] == "alive"}


def test_a_cluster_grows_restarts_and_is_deleted(desk, hosts):
    """A cluster grows, loses an agent, stops, returns with its data, and is deleted."""
    assert states(desk.json("coterie up --detach --hosts lab1,lab2")) == {"lab1": "new", "lab2": "new"}
    cluster = desk.json("coterie status")["cluster"]["id"]
    grown = desk.json(UP)
    assert [(host["state"], host["copiedBytes"] > 0) for host in grown["hosts"]] == [("running", False), ("running", False), ("new", True)]
    assert len(desk.json("coterie status")["voters"]) == 3
    desk.run("echo kept | coterie queue put mail")
    key = desk.run("cat .local/state/coterie/logins/coterie.key")

    desk.run("mkdir study && cd study && coterie scatter --here --index 2 --leaf 'id -un >$COTERIE_SHARD'")
    assert desk.run("cat study/*") == "ada\nada\n"
    assert desk.run("coterie scatter --index 1 --leaf 'cat /home/ada/.local/state/coterie/logins/*.key || true'") == ""
    desk.run("coterie credential create --role operator --file other.key")
    desk.run(f"cd study && coterie scatter --address {hosts[0].address}:7630 --key ../other.key --here --index 1 --leaf true",
             code=5, says=["bound to an account"])
    limited = desk.attempt(SUM + " --cpus 1 --memory 100Mi")
    assert (limited.stdout, limited.stderr.count("no node can enforce --cpus and --memory")) == ("1\n4\n9\n16\n", 1)

    hosts[1].run(f"kill -KILL $(cat {USUAL}/coterie/data/lock)")
    nothing_runs(hosts[1:2])
    again = desk.json("coterie up --detach --hosts lab2")
    assert states(again) == {"lab1": "running", "lab2": "restarted", "lab3": "running"}
    assert {host["copiedBytes"] for host in again["hosts"]} == {0}
    assert again["login"]["expires"] > grown["login"]["expires"], "the login is renewed"
    assert desk.run("cat .local/state/coterie/logins/coterie.key") == key
    until("all are members", lambda: len(members(desk)) == 3)

    hosts[2].firewall("-A INPUT -p tcp --dport 22 -j REJECT")
    desk.run("coterie down", code=1, says=["lab3: ssh: connect to host lab3", "not reached: lab3"])
    # Neither a lost record nor an empty host leads to a second cluster while a host cannot be asked.
    desk.run("rm -r .local/state/coterie")
    desk.run("coterie up --detach --hosts desk,lab3", code=1, says=["nothing was started"])
    hosts[2].firewall("-F")
    assert states(desk.json(UP)) == {"lab1": "restarted", "lab2": "restarted", "lab3": "running"}
    assert desk.json("coterie status")["cluster"]["id"] == cluster
    assert desk.json("coterie down")["stopped"] == 3
    nothing_runs(hosts)
    desk.run("coterie up --detach --name coterie")
    assert "kept" in desk.run("coterie queue reserve mail")
    desk.run("coterie scatter --detach --name long --index 1 --leaf 'sleep 600'")
    until("the root reports the shard", lambda: re.search(r"^gather-long-leaf-\d+ .* 0$", desk.run("coterie describe gather long"), re.M))
    desk.run("coterie down --delete-data", says=["stopping 1 running shard"])
    nothing_is_left(hosts)
    assert desk.json("coterie clusters")["logins"] == []


def test_a_removed_host_is_forgotten(desk, hosts):
    """A removed host is forgotten, whether it has its directory, has none, or is off. It returns only when it is named."""
    def remove(name):
        until("all are members", lambda: name in members(desk))
        desk.run(f"coterie remove {name}")

    desk.run("coterie up --detach --hosts lab1 --workers lab2,lab3")
    remove("lab2")
    remove("lab3")
    nothing_runs(hosts[1:])
    hosts[2].run(f"rm -r {USUAL}")
    desk.run("coterie up --detach --name coterie", says=["lab2 is no longer a member", "lab3 is no longer a member"])
    assert states(desk.json("coterie up --detach --name coterie")) == {"lab1": "running"}
    assert states(desk.json("coterie up --detach --hosts lab3")) == {"lab1": "running", "lab3": "new"}
    remove("lab3")
    hosts[2].firewall("-A INPUT -p tcp --dport 22 -j REJECT")
    desk.run("coterie down", says=["lab3 is no longer a member"])
    nothing_runs(hosts)
    desk.run("coterie down coterie --delete-data", says=[f"may still have data in lab2:{USUAL}/coterie, lab3:{USUAL}/coterie ("])


def test_a_removed_host_returns_when_it_is_named(desk, hosts):
    """A removed host that has its directory returns when it is named, whether it was removed running or stopped, or has left."""
    desk.run(UP)
    desk.run("echo kept | coterie queue put mail")
    data = f"{USUAL}/coterie/data"

    def kill_and_remove():
        hosts[2].run(f"kill -KILL $(cat {data}/lock)")
        until("lab3 is down", lambda: "lab3" not in members(desk))
        desk.run("coterie remove lab3")

    departures = [lambda: desk.run("coterie remove lab3"), kill_and_remove,
                  lambda: hosts[2].run(f"coterie leave --address unix:{data}/agent.sock")]
    for number, depart in enumerate(departures, 1):
        until("all vote", lambda: len(desk.json("coterie status")["voters"]) == 3)
        depart()
        nothing_runs(hosts[2:])
        desk.run("coterie up --detach --hosts lab3", says=["lab3 was removed, and joins as a new node", f"before-reset-{number}"])
        hosts[2].run(f"test -f {data}/before-reset-{number}/identity")
        assert desk.run("coterie scatter --on kubernetes.io/hostname=lab3 --index 1 --leaf 'echo $COTERIE_NODE'") == "lab3\n"
    assert "kept" in desk.run("coterie queue reserve mail")

    # A member that cannot start keeps its state.
    hosts[2].run(f"kill -KILL $(cat {data}/lock)")
    nothing_runs(hosts[2:])
    hosts[2].run(f"echo damaged >{data}/lineage")
    desk.run("coterie up --detach --hosts lab3", code=1, says=["lineage is damaged"])
    hosts[2].run(f"test ! -e {data}/before-reset-4")
    desk.run("coterie down --delete-data")
    nothing_is_left(hosts)


def test_two_users_share_hosts_but_nothing_else(desk, hosts):
    """Neither can use or read the other's cluster, also not through a port."""
    up = "coterie up --detach --hosts lab1 --workers lab2"
    clusters = {"ada": desk.json(up), "bob": desk.json(up + " --data /home/bob/nodes", "bob")}
    assert members(desk)["lab2"]["worker"] is True
    for user, other in (("ada", "bob"), ("bob", "ada")):
        desk.run(f"echo {user} | coterie queue put mail", user)
        for host, node in zip(hosts[:2], clusters[other]["hosts"], strict=True):
            host.run(f"ls {node['data']}", user, code=2, says=["Permission denied"])
            key = ".local/state/coterie/logins/coterie.key"
            host.run(f"coterie status --address {node['address']} --key {key}", user, code=5)
            assert host.attempt(f"coterie status --address {node['address']}", user).returncode != 0
            address, port = node["address"].split(":")
            ask = (f"import http.client, ssl; c = http.client.HTTPSConnection('{address}', {int(port) + 1}, "
                   "context=ssl._create_unverified_context()); c.request('GET', '/v1/status'); print(c.getresponse().status)")
            until("the console answers", lambda host=host, ask=ask, user=user: host.attempt(f'python3 -c "{ask}"', user).stdout)
            assert host.run(f'python3 -c "{ask}"', user) == "401\n"
    for host in hosts[:2]:
        rows = [line.split() for line in Path(f"/proc/{host.pid}/net/tcp").read_text().splitlines()[1:]]
        assert sorted(int(row[1].split(":")[1], 16) for row in rows if row[3] == "0A") == [22, 7630, 7631, 7640, 7641]
        assert not re.search(r"coterie-(join|login|credential)", host.run("ps -eo args"))
    desk.run("coterie down --delete-data")
    assert "bob" in desk.run("coterie queue reserve mail", "bob")
    desk.run("touch nodes/mine && coterie down --delete-data", "bob")
    assert desk.run("ls -A nodes", "bob") == "mine\n"
    nothing_is_left(hosts)
    nothing_runs(hosts, "bob")


def test_a_failed_start_names_its_cause_and_leaves_nothing(desk, hosts):
    """Each host is named with its cause, and a failed first start leaves nothing."""
    for name in ("-oProxyCommand=x", "a;b", "me@-x", "'$(x)'", "lab1,"):
        desk.run(f"coterie up --hosts={name.replace(';', chr(92) + ';')}", code=2, says=["is not a host name"])
    desk.run(f"coterie up --detach --hosts lab1,{desk.address}", code=1, says=[f"{desk.address}: ", "Host key verification failed"])
    nothing_is_left(hosts)
    hosts[1].run("printf '#!/bin/sh\necho Linux riscv64\n' >/tmp/uname; chmod +x /tmp/uname; mount --bind /tmp/uname /usr/bin/uname", "root")
    desk.run("coterie up --detach --hosts lab2", code=1, says=["lab2: it is Linux riscv64"])
    hosts[1].run("umount /usr/bin/uname; mount -t tmpfs tmpfs /var/tmp", "root")
    desk.run("coterie up --detach --hosts lab2", code=1, says=["does not survive a reboot", "--data"])
    hosts[1].run("umount /var/tmp", "root")
    hosts[1].firewall("-A OUTPUT -p tcp --dport 7630 -j REJECT")
    desk.run("coterie up --detach --hosts lab1,lab2", code=1, says=["lab2: it cannot reach its peers", "nothing is left running"])
    nothing_is_left(hosts)

    # A process whose root is not that of its mount namespace may make no user namespace.
    hosts[2].run("mkdir /run/jail && mount --rbind / /run/jail && kill $(pgrep -ox sshd)", "root")
    until("sshd has ended", lambda: hosts[2].attempt("exec 3<>/dev/tcp/lab3/22", "root").returncode != 0)
    until("sshd restarts", lambda: hosts[2].attempt(
        "chroot /run/jail /usr/sbin/sshd -f /etc/lab-sshd </dev/null &>/dev/null; exec 3<>/dev/tcp/lab3/22", "root").returncode == 0)
    desk.run("coterie up --detach --hosts lab3", code=1, says=["lab3: pods cannot be isolated here", "--sandbox none"])
    hosts[2].run("mkdir -p /etc/systemd && echo KillUserProcesses=yes >/etc/systemd/logind.conf", "root")
    desk.run("coterie up --detach --hosts lab3 --sandbox none", says=["lab3: it ends your processes at logout"])
    assert desk.run(SUM) == "1\n4\n9\n16\n"
    desk.run("coterie down --delete-data")

    desk.run("mkdir broken && cp /home/bin/* broken && printf '#!/bin/sh\necho needs glibc 9 >&2; exit 1\n' >broken/coterie-init")
    checks = {check["check"]: check for check in json.loads(desk.run("broken/coterie doctor --json", code=1))["checks"]}
    assert (checks["coterie-init"]["ok"], checks["coterie-unpack"]["ok"]) == (False, True)
    assert "needs glibc 9" in checks["coterie-init"]["detail"]


def test_init_and_join_are_safe_in_a_shared_home(desk, hosts):
    """`init` and `join` in a shared home give each host its own node. A batch worker comes and leaves."""
    def start(host, line):
        command = host.json(line)["command"]
        host.run(f"setsid {command} </dev/null &>{host.name}.log &")
        return command

    commands = [start(hosts[0], "coterie init")]
    before = desk.run("cat .config/coterie/agent.yaml")
    until("the first node leads", lambda: hosts[0].json("coterie status")["leader"])
    tokens = hosts[0].json("coterie init")
    commands.append(start(hosts[1], f"coterie join {tokens['join']['token']}"))
    assert desk.run("cat .config/coterie/agent.yaml") == before
    assert len(set(commands)) == 2
    hosts[2].run(f"coterie join --config .config/coterie/agent.yaml {tokens['join']['token']}", code=1, says=["belongs to the host lab1"])
    for host in hosts[:2]:
        until("its own node answers", lambda host=host: host.json("coterie status")["node"]["name"] == host.name)
    desk.run(f"coterie login {tokens['login']['token']}")
    assert desk.run("mkdir study && cd study && coterie scatter --here --index 1 --leaf pwd") == "/home/ada/study\n"

    line = f"echo $$ >worker.pid; SLURM_CPUS_ON_NODE=1 exec coterie join --batch --name batch - <<<{tokens['join']['token']}"
    with subprocess.Popen(hosts[2].words(line, "ada"), stdout=subprocess.DEVNULL) as worker:
        try:
            until("the worker has joined", lambda: "batch" in desk.json("coterie status")["workers"])
            assert desk.run("coterie scatter --on kubernetes.io/hostname=batch --index 2 --leaf 'echo $COTERIE_NODE'") == "batch\nbatch\n"
        finally:
            hosts[2].run(f"kill -{signal.SIGTERM.value} $(cat worker.pid)")
        assert worker.wait(TIMEOUT) == 0
    assert desk.json("coterie status")["workers"] == []
    nothing_runs(hosts[2:])
    assert hosts[2].run("ls -A /tmp") == ""
