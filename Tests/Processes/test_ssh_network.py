"""Work under way on a laptop whose network is slow, or goes away."""

import contextlib
import time

import pytest
from cluster import until
from ssh_desk import behind_a_jump_host, python, running
from ssh_lab import TIMEOUT, run

WAIT = "until test -e /home/ada/offline; do sleep 0.5; done"
POOL = """
import coterie, time
def square(n):
    open("/home/ada/began-pool", "a").write(f"{n}\\n")
    time.sleep(2)
    return n * n
with coterie.Executor(1) as pool:
    assert list(pool.map(square, range(45))) == [n * n for n in range(45)]
"""
MAP = """
import coterie, os, zlib
items = [os.urandom(250_000) for _ in range(64)]
with coterie.Executor(2) as pool:
    assert list(pool.map(zlib.crc32, items)) == list(map(zlib.crc32, items))
"""
CONNECT = "import coterie, pathlib; cluster = coterie.connect(); "
#: Each line checks its own result.
WORK = {
    "attached": f"coterie scatter --index 1 --leaf 'touch ~/began-attached; {WAIT}; echo done' | grep -x done",
    "wait": f"coterie gather wait $(coterie scatter --detach --index 1 --leaf 'touch ~/began-wait; {WAIT}')",
    "pipe": f"(seq 5; {WAIT}; seq 6 9) | coterie scatter --parallel 1 --lines 1 --leaf 'tee -a ~/began-pipe' | cmp - <(seq 9)",
    "upload": "coterie scatter --name upload --parallel 1 --leaf cat <data1 | cmp - data1",
    "files": "coterie gather attach $(coterie scatter --name files --detach --file data2 --index 1 --leaf 'cmp data2 ~/data2')",
    "download": "coterie gather result stored | cmp - data0",
    "pool": python(POOL),
    "result": python(CONNECT + f"assert cluster.submit('touch ~/began-result; {WAIT}; echo done').result() == 'done\\n'"),
    "put": python(CONNECT + "p = pathlib.Path('data3'); assert cluster.submit('cat', name='put', input=p, parallel=1).result() == p.read_text()"),
    "get": python(CONNECT + "assert cluster.job('stored').result() == open('data0').read()"),
}


def limit(desk, rate):
    shape = f"root tbf rate {rate} burst 32kb latency 100ms"
    desk.run(f"tc qdisc replace dev eth0 {shape}", "root")
    run("tc", "qdisc", "replace", "dev", f"port{desk.pid}", *shape.split())


def cable(desk, state):
    run("ip", "link", "set", f"port{desk.pid}", state)


@pytest.mark.long
@pytest.mark.parametrize(("route", "seconds"), [("jump", 300), ("master", 90), ("direct", 660)])
def test_work_continues_after_an_outage_and_a_new_address(programs, route, seconds):
    """The longest outage outlasts the cluster's memory of commands."""
    with behind_a_jump_host(programs, "lab1", "lab2", "lab3") as (desk, _, hosts), contextlib.ExitStack() as stack:
        def states():
            return {job["id"]: job["state"] for job in hosts[0].json("coterie gather list")["gathers"]}

        def start(name, line):
            return stack.enter_context(running(desk, f"exec 2>{name}.log; set -o pipefail; {line}"))

        if route == "direct":
            desk.firewall("-F")
        if route == "master":
            desk.run("printf 'Host *\\nControlMaster auto\\nControlPersist yes\\nControlPath /tmp/%%h\\n' >>.ssh/config; "
                     "for n in 1 2 3; do ssh lab$n true &>/dev/null; done")
        desk.run("coterie up --detach --hosts lab1,lab2,lab3 --cores 4 --login-env")
        desk.run("for n in 0 1 2 3; do head -c 30000000 /dev/urandom | base64 >data$n; done; coterie scatter --name stored --leaf cat <data0 | wc")
        limit(desk, "4mbit")
        clients = {name: start(name, line) for name, line in WORK.items()}
        endless = "--parallel 1 --lines 1 --leaf cat < <(while echo; do sleep 1; done) >/dev/null"
        cancelled = start("cancelled", f"coterie scatter --name cancelled {endless}")
        hurried = start("hurried", f"coterie scatter --name hurried --timeout 20s {endless}")
        interrupted = start("interrupted", f"echo $$ >pid; exec coterie scatter --name interrupted {endless}")
        stack.callback(lambda: print(desk.run("ls; tail *.log"), states()))
        until("all work is under way", lambda: desk.run("ls").count("began-") == 5 and len(states()) >= 12, 120)
        assert [name for name, client in clients.items() if client.poll() is not None] == []

        cable(desk, "down")
        back = time.monotonic() + seconds
        desk.run("touch offline")
        desk.run("coterie status", code=3, says=["check the network with: ssh lab1 true"])
        desk.run("kill -INT $(cat pid)")
        assert (interrupted.wait(TIMEOUT), hurried.wait(TIMEOUT)) == (130, 6)
        until("the open jobs are cancelled", lambda: {states()[name] for name in ("cancelled", "upload", "files")} == {"cancelled"}, 120)
        hosts[0].run("coterie gather cancel cancelled")
        time.sleep(max(0, back - time.monotonic()))
        desk.run(f"ip address flush dev eth0; ip address add {desk.address}99/24 dev eth0", "root")
        limit(desk, "1gbit")
        cable(desk, "up")

        outcomes = {name: (client.wait(TIMEOUT), desk.run(f"cat {name}.log").count("waiting up to")) for name, client in clients.items()}
        assert outcomes == dict.fromkeys(WORK, (0, 1))
        assert (cancelled.wait(TIMEOUT), states()["cancelled"]) == (1, "cancelled")
        assert desk.run("sort began-pipe") == desk.run("seq 9"), "finished shards do not run again"


@pytest.mark.long
@pytest.mark.parametrize("line", [python(MAP), "coterie scatter --leaf cat <data | cmp - data"], ids=["map", "scatter"])
def test_a_transfer_on_a_slow_link_starves_no_other_command(programs, line):
    with behind_a_jump_host(programs, "lab1", "lab2", "lab3") as (desk, *_):
        desk.run("coterie up --detach --hosts lab1,lab2,lab3; head -c 16000000 /dev/urandom | base64 >data")
        limit(desk, "2mbit")
        began, times = time.monotonic(), []
        with running(desk, f"exec 2>&1; {line}") as transfer:
            while transfer.poll() is None and time.monotonic() < began + TIMEOUT:
                before = time.monotonic()
                assert desk.json("coterie status")["leader"]
                times.append(time.monotonic() - before)
            assert (transfer.wait(0), transfer.stdout.read()) == (0, "")
        print(f"transfer {time.monotonic() - began:.0f} s; status: median {sorted(times)[len(times) // 2]:.1f} s, longest {max(times):.1f} s")


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["all", "tcp"])
def test_clients_leave_a_host_that_is_cut_off_from_the_others(programs, protocol):
    with behind_a_jump_host(programs, "lab1", "lab2", "lab3") as (desk, _, hosts), contextlib.ExitStack() as stack:
        desk.run("coterie up --detach --hosts lab1,lab2,lab3 --cores 4 --login-env")
        clients = [stack.enter_context(running(desk, f"set -o pipefail; {WORK[name]}")) for name in ("attached", "result", "pool")]
        until("all work is under way", lambda: desk.run("ls").count("began-") == len(clients))
        entrance = next(host for host in hosts if any(" host-relay " in line for line in host.processes()))
        others = [host for host in hosts if host is not entrance]
        entrance.firewall(f"-A INPUT -p {protocol} -s {others[0].address},{others[1].address} -j DROP")
        desk.run("touch offline")
        assert [client.wait(TIMEOUT) for client in clients] == [0, 0, 0]
        assert desk.json("coterie status")["node"]["name"] != entrance.name

        for host in others:
            host.firewall("-A INPUT -i eth0 -j DROP")
        until("the host that is cut off answers if no other does", lambda: f"{entrance.name}  {entrance.address}" in desk.attempt("coterie status").stdout)


@pytest.mark.long
def test_an_attached_job_does_not_wait_long_for_a_stopped_cluster(programs):
    with behind_a_jump_host(programs, "lab1") as (desk, *_):
        desk.run("coterie up --detach --hosts lab1")
        with running(desk, "coterie scatter --index 2 --parallel 2 --leaf 'sleep ${COTERIE_SHARD}000; echo first' 2>&1") as client:
            assert client.stdout.readline() == "first\n"
            desk.run("coterie down")
            said = client.communicate(timeout=TIMEOUT)[0]
        assert (client.returncode, "its nodes are stopped" in said, "up --detach --name coterie" in said) == (6, True, True), said


def test_a_first_connection_does_not_wait_for_the_network(programs):
    with behind_a_jump_host(programs, "lab1") as (desk, *_):
        desk.run("coterie up --detach --hosts lab1")
        desk.firewall("-I OUTPUT -o eth0 -p tcp -j REJECT --reject-with tcp-reset")
        desk.run("coterie scatter --index 1 --leaf true", code=3, says=["check the network with: ssh lab1 true"])


def test_a_closed_port_behind_the_relay_is_no_fault_of_the_network(programs):
    """So it is for a moment after `down`, until the relay has noticed."""
    with behind_a_jump_host(programs, "lab1") as (desk, _, [host]):
        desk.run("coterie up --detach --hosts lab1 && coterie status")
        host.firewall("-I INPUT -i lo -p tcp --dport 7630 -j REJECT --reject-with tcp-reset")
        desk.run("coterie scatter --index 1 --leaf true", code=3, says=["start its nodes with: coterie up"])
