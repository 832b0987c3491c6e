"""A cluster over ssh in its later weeks: reboots, cleaners, other laptops and lost hosts."""

import json
import time
from pathlib import Path

import cloudpickle
import pathspec
import pytest
from cluster import REPOSITORY, until
from ssh_lab import ACCOUNTS, install_programs, lab, run

UP = "coterie up --detach --hosts lab1,lab2,lab3"
AGAIN = "coterie up --detach --name coterie"
NODE = f"/var/tmp/coterie-{ACCOUNTS['ada']}/coterie"
CACHED = "seq 3 | coterie scatter --cache --args --leaf 'echo $(($1 * $1))'"
OWN_CRONTAB = "# 100% mine\nMAILTO=ada\n\n0 0 30 2 * true\n"
#: Gives a host an empty spool, and cron nothing else to run. Its /etc and its mounts are its own.
PRIVATE_CRON = """
set -e
mount -t tmpfs -o mode=1730,gid=$(stat -c %g /var/spool/cron/crontabs) tmpfs /var/spool/cron/crontabs
rm -rf /etc/crontab /etc/cron.d/*
printf '%s required pam_permit.so\\n' auth account session >/etc/pam.d/cron
"""
CLEANING_AGE = 12


def elsewhere(name):
    """The prefix of a command line on a machine that knows nothing of the cluster, although the lab's home is shared."""
    return f"export XDG_STATE_HOME=/tmp/state-{name}; "


@pytest.fixture
def machines(programs):
    with lab(dict.fromkeys(["desk", "lab1", "lab2", "lab3"])) as (home, machines):
        install_programs(programs, home)
        yield machines


@pytest.fixture
def desk(machines):
    return machines[0]


@pytest.fixture
def hosts(machines):
    return machines[1:]


def start_cron(host):
    host.run("rm -f /run/crond.reboot; /usr/sbin/cron </dev/null &>/dev/null", "root")
    until("cron runs", lambda: host.attempt("test -e /run/crond.reboot", "root").returncode == 0)


def power_off(host):
    """Kills cron and the user's processes in the host's own pid namespace."""
    def kill():
        pids = host.attempt("{ ps -o stat=,pid= -u ada; ps -o stat=,pid= -C cron; } | awk '!/^Z/ { print $2 }'", "root").stdout.split()
        host.attempt("kill -KILL " + " ".join(pids), "root")
        return not pids

    until(f"{host.name} is off", kill)


def lose(host):
    power_off(host)
    host.firewall("-A INPUT -p tcp -j REJECT --reject-with tcp-reset")


def crontab(host):
    return host.attempt("crontab -l").stdout


def states(document):
    return {host["host"]: host["state"] for host in document["hosts"]}


def alive(machine):
    return sorted(member["name"] for member in machine.json("coterie members")["members"] if member["state"] == "alive")


def agent_flags(host):
    return host.run(f"xargs -0 </proc/$(cat {NODE}/data/lock)/cmdline").split("--pods-on-exit end")[1].split()


def test_hosts_reboot_in_turn_during_a_chain(desk, hosts):
    """Real cron restarts each node, and real systemd-tmpfiles takes none of its files. A stopped or removed node stays so."""
    for host in hosts:
        host.run(PRIVATE_CRON + f"echo 'q /var/tmp 1777 root root {CLEANING_AGE}s' >/etc/tmpfiles.d/tmp.conf", "root")
        start_cron(host)
    hosts[0].run(f"printf %s '{OWN_CRONTAB}' | crontab -")
    assert "by a line in your crontab" in desk.run(UP)
    for host in hosts:
        host.run(f"touch /var/tmp/bait; echo x >{NODE}/data/old; touch -m -d 2001-01-01 {NODE}/data/old")
    baited = time.monotonic()
    wait = "until test -e /home/ada/go; do sleep 0.2; done"
    first = desk.run(f"coterie scatter --detach --index 3 --leaf 'test $COTERIE_SHARD = 0 || {wait}; echo $COTERIE_SHARD'").strip()
    second = desk.run(f"coterie scatter --detach --from {first} --leaf 'sed s/^/got/'").strip()
    # The cleaner goes by the clock, so its age limit must pass.
    time.sleep(max(0, baited + CLEANING_AGE + 1 - time.monotonic()))

    files = f"find {NODE} -path '*/pods' -prune -o -print | sort"
    for host in hosts:
        power_off(host)
        # Listing the files must not make them young.
        host.run("mount -o remount,bind,noatime /var/tmp", "root")
        before = host.run(files)
        host.run("systemd-tmpfiles --clean /etc/tmpfiles.d/tmp.conf; test ! -e /var/tmp/bait", "root")
        assert host.run(files) == before
        assert host.run(f"date -r {NODE}/data/old +%F") == "2001-01-01\n"
        start_cron(host)
        own = f"coterie status --address unix:{NODE}/data/agent.sock"
        until(f"{host.name} is back", lambda host=host, own=own: host.json(own)["toleratedFailures"] == 1, 120)
    desk.run("touch go")
    assert desk.run(f"coterie gather result {second}") == "got0\ngot1\ngot2\n"

    power_off(hosts[2])
    until("the advice names up", lambda: f"run {AGAIN}, or" in desk.run("coterie status"))
    desk.run("coterie remove lab3")
    assert crontab(hosts[2]) == ""
    desk.run("coterie remove lab2")
    until("lab2's entry is gone", lambda: crontab(hosts[1]) == "" and not hosts[1].processes())

    assert crontab(hosts[0]).startswith(OWN_CRONTAB + "@reboot ")
    line = crontab(hosts[0]).split("@reboot ")[1]
    assert [host["autostart"] for host in desk.json(AGAIN + " --no-autostart")["hosts"]] == ["off"]
    assert [host["autostart"] for host in desk.json(AGAIN)["hosts"]] == ["off"]
    assert crontab(hosts[0]) == OWN_CRONTAB
    assert [host["autostart"] for host in desk.json(AGAIN + " --autostart")["hosts"]] == ["cron"]
    desk.run("coterie down")
    assert crontab(hosts[0]) == OWN_CRONTAB
    until("the ssh session of `down` has ended", lambda: not hosts[0].processes())
    hosts[0].run(line)
    assert hosts[0].processes() == []


def test_the_owner_has_the_same_cluster_everywhere(desk, hosts):
    """A second laptop and a host share the jobs and the cache. No name makes `down` delete another cluster's directory."""
    second = elsewhere("second")
    desk.run(UP + " --cores 1", says=["lab1: its node will not start after a reboot: cron does not run"])
    desk.run(CACHED, says=["reused 0 of 3"])
    assert states(desk.json(second + "coterie up --detach --hosts lab2")) == dict.fromkeys(["lab1", "lab2", "lab3"], "running")
    desk.run(second + CACHED, says=["reused 3 of 3"])
    hosts[2].run(elsewhere("host") + CACHED, says=["reused 3 of 3"])
    packages = [Path(package.__file__).parent for package in (cloudpickle, pathspec)]
    run("cp", "-r", REPOSITORY / "clients/python/src/coterie", *packages, f"/proc/{hosts[2].pid}/root/tmp")
    hosts[2].run(elsewhere("host") + """PYTHONPATH=/tmp python3 -c 'import coterie; coterie.connect().queue("mail").put("hello")'""")
    assert "hello" in desk.run("coterie queue reserve mail")
    hosts[2].run("coterie status", "bob", code=3)
    desk.run("coterie down --hosts lab1 --delete-data", "bob", code=4, says=["no cluster coterie was found on lab1"])
    assert desk.json("coterie get configmaps")["items"] == []

    desk.run(f"echo -e 'Host alias\\n HostName lab1' >.ssh/config; {AGAIN} --hosts alias")
    assert desk.json("coterie down")["stopped"] == 3
    assert states(desk.json(AGAIN + " --gpu none")) == dict.fromkeys(["alias", "lab2", "lab3"], "restarted")
    assert agent_flags(hosts[0]) == ["--cores", "1", "--gpu", "none"]
    assert hosts[1].json(elsewhere("host") + "coterie down")["stopped"] == 3

    # On this laptop, the stored name lab3 means a machine with another cluster of the same name.
    desk.run(elsewhere("other") + "coterie up --detach --hosts desk")
    desk.run("echo -e 'Host lab3\\n HostName desk' >>.ssh/config")
    desk.run(elsewhere("third") + "coterie down --hosts lab2", code=1, says=["the node lab3 is not there", "not reached: lab3"])
    desk.run("coterie down --delete-data", code=1, says=["belongs to another cluster", "not reached: lab3"])
    assert desk.json(elsewhere("other") + "coterie down --delete-data")["stopped"] == 1
    hosts[2].run(f"test -e {NODE}/data/identity")
    desk.run("sed -i '/Host lab3/,$d' .ssh/config; coterie down --delete-data")
    assert [host.run("ls -A /var/tmp") for host in hosts] == [""] * 3


@pytest.mark.long
def test_a_second_laptop_deletes_a_host_that_the_named_one_has_only_heard_of(desk, hosts):
    """The nodes pass the list on, so a host that `up` could not reach learns of a new one."""
    desk.run("coterie up --detach --hosts lab1,lab2")
    hosts[1].firewall("-A INPUT -p tcp --dport 22 -j REJECT")
    desk.run("coterie up --detach --hosts lab3")
    hosts[1].firewall("-F")
    until("lab2 knows lab3", lambda: len(json.loads(hosts[1].run(f"cat {NODE}/data/hosts.json"))["hosts"]) == 3)
    desk.run("coterie down")
    desk.run(elsewhere("second") + "coterie down --delete-data --hosts lab2")
    assert [host.run("ls -A /var/tmp") for host in hosts] == [""] * 3


@pytest.mark.long
def test_deleting_a_namesake_spares_the_laptops_own_cluster(desk, hosts):
    desk.run("coterie up --detach --hosts lab1; echo kept | coterie queue put mail")
    desk.run(elsewhere("other") + "coterie up --detach --hosts lab2")
    desk.run("coterie down --delete-data --hosts lab2")
    assert hosts[1].run("ls -A /var/tmp") == ""
    desk.run("coterie down --delete-data --hosts lab2", code=4)
    assert "kept" in desk.run("coterie queue reserve mail")
    assert desk.json("coterie down --delete-data")["stopped"] == 1


def test_the_second_of_two_hosts_is_recovered(desk, hosts):
    """The message names the command, which refuses while the lost host has its node."""
    desk.run("coterie up --detach --hosts lab1,lab2; echo kept | coterie queue put mail")
    desk.run(CACHED)
    desk.run(AGAIN + " --lost lab9", code=4, says=["no such host", "lab1, lab2"])
    hosts[0].firewall("-A INPUT -p tcp --dport 22 -j REJECT")
    desk.run(AGAIN + " --lost lab1", code=1, says=["nothing was recovered", "has a leader"])
    hosts[0].firewall("-F")
    power_off(hosts[0])
    desk.run(AGAIN + " --lost lab1", code=1, says=["lab1 answers, and still has its node"])
    lose(hosts[0])
    until("there is no leader", lambda: not desk.json("coterie status")["leader"])
    desk.run("coterie leader", code=3, says=[AGAIN + " --lost HOST"])
    desk.run(AGAIN + " --lost lab1 --hosts lab3", says=["recovering from lab2", "What only lab1 had is lost"])
    assert alive(desk) == ["lab2", "lab3"]
    assert "kept" in desk.run("coterie queue reserve mail")
    assert desk.run(CACHED) == "1\n4\n9\n"
    desk.run("coterie down --delete-data", says=[f"may still have data in lab1:{NODE} ("])


@pytest.mark.long
def test_recovery_takes_the_longest_log_and_resets_the_others(desk, hosts):
    """With a fourth host, two nodes survive the loss of two voters."""
    desk.run(UP + "; coterie up --detach --hosts desk")
    assert desk.json("coterie status")["learners"] == ["desk"]
    power_off(hosts[2])
    desk.run("echo late | coterie queue put mail")
    own = f"coterie status --address unix:{NODE}/data/agent.sock"
    until("the learner has the job", lambda: desk.json(own)["queues"]["ready"] == 1)
    lose(hosts[0])
    lose(hosts[1])
    until("there is no leader", lambda: not desk.json(own)["leader"])
    desk.run(AGAIN + " --lost lab1", code=1, says=["the nodes of lab2 were not found"])
    desk.run(elsewhere("second") + "coterie up --detach --hosts lab3 --lost lab1,lab2", says=["recovering from desk", "lab3 is reset"])
    assert alive(desk) == ["desk", "lab3"]
    assert "late" in desk.run("coterie queue reserve mail")


@pytest.mark.long
def test_a_head_node_binds_the_shared_network_and_gets_a_unit(desk, hosts):
    """The first host has two networks, and the second only the inner one. Both linger, in one home, and have no cron."""
    head, inner = hosts[:2]
    run("ip", "link", "add", "lan", "netns", head.pid, "type", "veth", "peer", "name", "lan", "netns", inner.pid)
    for number, host in enumerate((head, inner), 1):
        host.run(f"ip address add 10.54.0.{number}/24 dev lan && ip link set lan up && mount -t tmpfs tmpfs /var/lib/systemd && "
                 "mkdir /var/lib/systemd/linger && touch /var/lib/systemd/linger/ada", "root")
    inner.run("ip address flush dev eth0", "root")
    desk.run("echo -e 'Host lab2\\n HostName 10.54.0.2\\n HostKeyAlias lab2\\n ProxyJump lab1' >.ssh/config")
    started = desk.json("coterie up --detach --hosts lab1,lab2")["hosts"]
    assert [(host["address"], host["autostart"]) for host in started] == [("10.54.0.1:7630", "systemd"), ("10.54.0.2:7630", "systemd")]

    units = Path(f"/proc/{desk.pid}/root/home/ada/.config/systemd/user")
    commands = [line.removeprefix("ExecStart=") for unit in units.glob("*.service") for line in unit.read_text().splitlines() if "ExecStart=" in line]
    assert len(commands) == len(list(units.glob("default.target.wants/*"))) == 2
    inner.run("mkdir -p /run/user/52101/systemd", "root")
    power_off(inner)
    for command in commands:
        inner.run(f"setsid {command.strip()} </dev/null &>/dev/null &")
    until("lab2 is back", lambda: inner.json(f"coterie status --address unix:{NODE}/data/agent.sock")["leader"])
    desk.run("touch .config/systemd/user/mine.service; coterie down")
    assert sorted(path.name for path in units.rglob("*")) == ["default.target.wants", "mine.service"]


def test_down_lets_shards_store_their_checkpoints_on_every_host(desk, hosts):
    desk.run(UP + " --cores 1")
    leaf = 'cat state && exit; trap "sleep $COTERIE_SHARD; echo $COTERIE_SHARD >new; mv new state" TERM; echo ready >&2; sleep 600 & wait'
    desk.run(f"coterie scatter --detach --name j --index 3 --retries 0 --checkpoint state --leaf '{leaf}'")
    until("the shards run", lambda: desk.run("coterie gather logs j 2>&1").count("ready") == len(hosts))
    desk.run("coterie down")
    desk.run(AGAIN)
    assert desk.run("coterie gather result j") == "0\n1\n2\n"
