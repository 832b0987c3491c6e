"""Clusters of `up --through-ssh`: hosts that admit only ssh, or cannot be reached at all. All share one home."""


import contextlib
import json
import shlex
import time

import pytest
from cluster import until
from ssh_desk import configure_sshd, machines, python, running
from ssh_firewalls import DROP, PROHIBIT, REFUSE, admit_only, hide, limit_ssh, put_behind_router, start_sshd, stop_sshd
from ssh_lab import ACCOUNTS, run
from test_relays import PORT, SERVICE, pod, server
from test_ssh_lifetime import AGAIN, NODE, PRIVATE_CRON, alive, elsewhere, lose, power_off, start_cron

UP = "coterie up --detach --hosts lab1,lab2,lab3 --through-ssh --cores 2"
OFFICE_UP = "coterie up --detach --no-autostart --hosts lab1 --workers lab2,lab3,lab4 --through-ssh"
KEYS = ".ssh/authorized_keys"
#: The user's file ends without a newline.
OWN_KEYS = f"printf '# mine\\r\\n\\n%s' \"$(cat .ssh/id_ed25519.pub)\" >{KEYS}; chmod 400 {KEYS}; cp -p {KEYS} own-keys"
README_JOB = """
set -e -o pipefail
mkdir -p logs; for day in 1 2 3 4 5 6; do seq $day 30000 >logs/$day; done
coterie scatter --strict --files 'logs/*' --leaf 'xz -9' | xzcat | cmp - <(cat logs/*)
"""
PIPELINE = """
set -e -o pipefail
first=$(seq 5000 | coterie scatter --detach --lines 500 --leaf 'sed s/^/x/')
coterie scatter --from $first --leaf rev | cmp - <(seq 5000 | sed s/^/x/ | rev)
"""
SQUARES = "import coterie; assert list(coterie.Executor().map(lambda n: n * n, range(100))) == [n * n for n in range(100)]"
ECHO = f"""
import socket, threading
def serve(c):
    while data := c.recv(65536): c.sendall(data)
listener = socket.create_server(("", {PORT}))
while True:
    threading.Thread(target=serve, args=[listener.accept()[0]]).start()
"""
#: Sends each line of its input over one connection, as 100 kB.
TALK = f"""
import socket, sys
c = socket.create_connection(("server", {PORT}))
for line in sys.stdin:
    data = line.encode() * (100_000 // len(line))
    c.sendall(data)
    print(c.recv(len(data), socket.MSG_WAITALL) == data, flush=True)
"""
SLOW_CALLS = """
import coterie, time
with coterie.Executor(cluster="ssh://lab1,ssh://lab2") as pool:
    for number in pool.map(lambda n: time.sleep(5) or n, range(12)): print(number, flush=True)
"""
#: Speaks the tunnel's protocol, asks for another port, and then talks as only a node's stream port understands.
ASK_FOR_PORT = """
import json, struct, subprocess, sys
ssh = subprocess.Popen(sys.argv[2:], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
def frame(kind, channel, payload):
    return struct.pack("<IBI", len(payload) + 5, kind, channel) + payload
def send(*parts):
    ssh.stdin.write(frame(*parts)); ssh.stdin.flush()
def await_frame(wanted):
    while True:
        size, kind, _ = struct.unpack("<IBI", ssh.stdout.read(9))
        payload = ssh.stdout.read(size - 5)
        if kind == wanted: return payload
while ssh.stdout.readline() != b"coterie-host ready\\n": pass
send(128, 0, json.dumps({"id": "ff", "epoch": "1", "address": None}).encode())
send(129, 0, bytes(8))
send(1, 1, sys.argv[1].encode())
assert await_frame(2) == b"\\0"
send(3, 1, b"coterie-datagrams\\n" + frame(1, 0, b"127.0.0.1:9"))
print("accepted" if await_frame(3) == frame(2, 0, b"") else "another port")
ssh.stdin.close(); ssh.wait()
"""
#: Each attempt leaves a line, and then waits for the test. A shard has no grace period in its first second.
WAITING = "cd /home/ada; echo $COTERIE_SHARD $COTERIE_NODE >>began; sleep 3; echo >>settled; until test -e go; do sleep 0.2; done; echo $COTERIE_SHARD"


def cluster_lines(host):
    return [line for line in host.run(f"cat {KEYS}").splitlines() if "coterie-tunnel-" in line]


def logins(host):
    """The process ids of this host's ssh clients for tunnels."""
    return host.attempt("ps -o pid=,stat=,args= -C ssh | awk '$2 !~ /^Z/ && /BatchMode/ { print $1 }'", "root").stdout.split()


def local(host, words):
    return host.json(elsewhere("host") + "coterie " + words)


def problems(host):
    return {item["kind"]: item for item in local(host, "status")["problems"]["items"]}


def term(host):
    return local(host, "status")["term"]


def start_service(desk, server_node, client_node):
    items = [server(server_node, ["python3", "-c", ECHO]), SERVICE, pod("client", client_node, ["sleep", "9999"])]
    desk.run(f"echo {shlex.quote(json.dumps({'apiVersion': 'v1', 'kind': 'List', 'items': items}))} | coterie apply --wait --timeout 2m -f -")
    return "coterie exec -i client -- " + shlex.join(["python3", "-c", TALK])


def talk(client):
    print("some text", file=client.stdin, flush=True)
    return client.stdout.readline()


def check_all_kinds_of_work(desk, hosts, service):
    desk.run(README_JOB)
    desk.run(PIPELINE)
    desk.run(python(SQUARES))
    for host in hosts:
        line = f"coterie scatter --on kubernetes.io/hostname={host.name} --lines 50000 --leaf cat"
        desk.run(f"set -o pipefail; seq 100000 | {line} | cmp - <(seq 100000)")
        host.run(elsewhere("host") + f"echo {host.name} | coterie queue put mail --address unix:{NODE}/data/agent.sock")
    for host in hosts:
        job = desk.json("coterie queue reserve mail")
        assert job["body"] == host.name + "\n"
        # Once its reservation has ended, `status` would list the queue as without workers.
        desk.run(f"coterie queue delete {job['id']} --lease {job['lease']}")
    assert desk.run(f"seq 3 | {service}") == "True\n" * 3


def firewall_three(desk, hosts):
    stop_sshd(hosts[1])
    start_sshd(hosts[1], 2222)
    desk.run("printf 'Host lab2\\n  Port 2222\\n' >.ssh/config")
    for host, port, otherwise in zip(hosts, (22, 2222, 22), (DROP, PROHIBIT, REFUSE), strict=True):
        admit_only(host, port, otherwise, tracks_udp=otherwise != REFUSE)


def break_tunnels_under_work(desk, hosts, ports, service):
    """No shard starts a second time, and a connection to a Service stays open. The desk takes no part."""
    job = desk.run(f"coterie scatter --detach --index 6 --parallel 6 --leaf {shlex.quote(WAITING)}").strip()
    until("all shards run", lambda: len(desk.attempt("cat settled").stdout.splitlines()) == 6, 120)
    began = desk.run("cat began")
    assert len({line.split()[1] for line in began.splitlines()}) == len(hosts)
    power_off(desk)
    with running(hosts[0], elsewhere("host") + service) as client:
        assert talk(client) == "True\n"
        killed = [host.run("kill -KILL " + " ".join(pids), "root") for host in hosts if (pids := logins(host))]
        assert killed
        assert talk(client) == "True\n"
        for host in hosts:
            stop_sshd(host)
        until("status gives ssh's reason", lambda: "Connection refused" in hosts[-1].attempt(elsewhere("host") + "coterie status").stdout)
        for host, port in zip(hosts, ports, strict=True):
            start_sshd(host, port)
        assert talk(client) == "True\n"
    until("all nodes are back", lambda: len(alive(hosts[0])) == len(hosts) and not problems(hosts[0]), 120)
    desk.run("touch go")
    assert hosts[0].run(elsewhere("host") + f"coterie gather result {job}") == "0\n1\n2\n3\n4\n5\n"
    assert desk.run("cat began") == began


def test_three_hosts_admit_only_ssh(programs):
    with machines(programs, "lab1", "lab2", "lab3") as (desk, *hosts):
        firewall_three(desk, hosts)
        for host in hosts:
            host.run(PRIVATE_CRON, "root")
            start_cron(host)
        desk.run(OWN_KEYS)
        desk.run("coterie up --detach --hosts lab1,lab3", code=1, says=["--through-ssh"])
        desk.run(f"cmp {KEYS} own-keys")
        assert "~/.ssh/authorized_keys on lab1, lab2, lab3 has a key of the cluster" in desk.run(UP + " --login-env")
        assert len(cluster_lines(desk)) == 3
        service = start_service(desk, "lab2", "lab3")
        check_all_kinds_of_work(desk, hosts, service)
        break_tunnels_under_work(desk, hosts, (22, 2222, 22), service)

        power_off(hosts[2])
        stop_sshd(hosts[2])
        desk.run(README_JOB)
        desk.run("coterie remove lab3", says=["lab3 may keep the cluster's key"])
        until("the others take its line from the shared home", lambda: len(cluster_lines(desk)) == 2)
        for host in (desk, *hosts):
            power_off(host)
        start_sshd(hosts[2])
        for host in hosts:
            start_cron(host)
        until("the cluster is back", lambda: alive(hosts[0]) == ["lab1", "lab2"], 120)
        hosts[1].run(elsewhere("host") + README_JOB)
        until("the removed node has ended for good", lambda: not hosts[2].processes() and not hosts[2].attempt("crontab -l").stdout, 120)

        desk.run("coterie down --delete-data")
        desk.run(f"cmp {KEYS} own-keys")
        assert desk.run(f"stat -c %a {KEYS}; ls .ssh").split() == ["400", "authorized_keys", "config", "id_ed25519", "id_ed25519.pub", "known_hosts"]
        until("no process is left", lambda: not any(host.processes() for host in hosts))


@pytest.mark.long
def test_a_worker_behind_address_translation(programs):
    """The servers have open ports, and use no ssh between them."""
    with machines(programs, "lab1", "lab2", "lab3", "labgate") as (desk, *hosts, gate):
        hide(hosts[2], gate, desk)
        for host in hosts:
            host.run(PRIVATE_CRON, "root")
            start_cron(host)
        desk.run("coterie up --detach --hosts lab1,lab2 --cores 2 --login-env")
        assert desk.json("coterie up --detach --workers lab3 --through-ssh --cores 2")["throughSsh"]
        service = start_service(desk, "lab3", "lab2")
        check_all_kinds_of_work(desk, hosts, service)
        until("only the worker logs in", lambda: [len(logins(host)) for host in hosts] == [0, 0, 2], 60)
        desk.run(AGAIN + " --unset through-ssh", code=1, says=["--through-ssh stays, because"])
        break_tunnels_under_work(desk, hosts, (22, 22, 22), service)

        desk.run("coterie delete pod server client")
        power_off(hosts[2])
        desk.run(README_JOB)
        start_cron(hosts[2])
        until("the worker is back", lambda: len(alive(hosts[0])) == len(hosts), 120)
        desk.run("coterie remove lab2")
        assert len(cluster_lines(desk)) == 2
        for host in (desk, *hosts):
            power_off(host)
        for host in hosts:
            start_cron(host)
        until("the cluster is back", lambda: alive(hosts[0]) == ["lab1", "lab3"], 120)
        hosts[2].run(elsewhere("host") + README_JOB.replace("--strict", "--strict --on kubernetes.io/hostname=lab3"))

        desk.run("coterie remove lab3")
        assert not desk.json(AGAIN + " --unset through-ssh")["throughSsh"]
        assert cluster_lines(desk) == []
        desk.run(README_JOB)


def test_the_key_reaches_only_the_stream_port(programs):
    with machines(programs, "lab1", "lab2") as (desk, *hosts):
        for host in hosts:
            admit_only(host, 22)
        desk.run("coterie up --detach --hosts lab1,lab2 --through-ssh")
        key = json.loads(hosts[0].run(f"cat {NODE}/data/tunnels/own.json"))["private"]
        desk.run(f"(umask 077; printf %s {shlex.quote(key)} >stolen)")
        ssh = "timeout 20 ssh -F /dev/null -o IdentitiesOnly=yes -o ExitOnForwardFailure=yes -i stolen"
        console = f"{hosts[0].address}:7631"
        desk.attempt(f"echo touch shell | {ssh} lab1; {ssh} lab1 touch shell; echo mkdir shell | sftp -F /dev/null -i stolen -b - lab1")
        desk.run("test ! -e shell")
        for target in (console, "127.0.0.1:22"):
            desk.run(f"{ssh} -W {target} lab1", code=255, says=["administratively prohibited"])
        desk.run(f"{ssh} -N -R 9000:127.0.0.1:22 lab1", code=255, says=["remote port forwarding failed"])
        desk.run(f"{ssh} -tt lab1", code=255, says=["PTY allocation request failed"])
        assert "this host does not have that node" in desk.run(f"{ssh} lab2")
        assert desk.run(python(ASK_FOR_PORT, console, *shlex.split(ssh), "lab1")) == "accepted\n"
        secret = key.splitlines()[2]
        assert secret not in desk.run("cat .local/state/coterie/hosts/*")
        desk.run("coterie get configmap coterie:hosts -o json", code=4)


def test_up_names_the_pair_and_leaves_nothing(programs):
    with machines(programs, "lab1", "lab2", "lab3") as (desk, *hosts):
        desk.run(OWN_KEYS)
        for host in hosts:
            admit_only(host, 22, REFUSE)
        for one, other in (hosts[1:], hosts[:0:-1]):
            one.firewall(f"-I INPUT -s {other.address} -p tcp --syn -j REJECT")
        desk.run(UP, code=1, says=["lab3 and lab2 reach each other neither directly nor through ssh", "from lab2: ssh: connect to host", "nothing is left"])
        desk.run(f"cmp {KEYS} own-keys")
        until("nothing is left", lambda: not any(host.processes() or host.run("ls -A /var/tmp") for host in hosts))

        hosts[2].firewall("-D INPUT 1")
        desk.run(UP)
        desk.run(PIPELINE)


def test_a_refused_login_is_rare_and_explained(programs):
    with machines(programs, "lab1", "lab2", "lab3") as (desk, *hosts):
        for host in hosts[1:]:
            stop_sshd(host)
            start_sshd(host)
            admit_only(host, 22)
        for host in hosts[1:]:
            host.firewall(f"-I INPUT -s {hosts[0].address} -j ACCEPT")
        desk.run(OWN_KEYS + "; " + UP)
        until("only the pair that needs it has a session", lambda: sum(len(logins(host)) for host in hosts) == 1, 60)
        desk.run(f"cp -f own-keys {KEYS}")
        for host in hosts[1:]:
            host.attempt("kill " + " ".join(logins(host)), "root")
        refusal = until("a third node tells the reason", lambda: problems(hosts[0]).get("refusedLogin"))
        assert "Permission denied (publickey" in refusal["lastError"]
        until("the link counts as bad", lambda: "nodeUnreachable" in problems(hosts[0]), 120)
        refusals = {host.run("cat /tmp/sshd.log", "root").count("Connection closed by authenticating user") for host in hosts[1:]}
        assert refusals <= {1, 2}, "the second try comes after a minute"
        assert alive(hosts[0]) == ["lab1", "lab2", "lab3"]
        desk.run(refusal["command"])
        until("it is repaired", lambda: "refusedLogin" not in problems(hosts[0]))


def test_a_full_home_locks_nobody_out(programs):
    with machines(programs, "lab1", "lab2") as (desk, first, second):
        for host in (first, second):
            admit_only(host, 22, REFUSE)
        desk.run(OWN_KEYS)
        second.run(f"cp -a /home/ada/.ssh /tmp/ssh && mount -t tmpfs -o size=64k,mode=700,uid={ACCOUNTS['ada']} tmpfs /home/ada/.ssh && "
                   "cp -a /tmp/ssh/* /home/ada/.ssh && ! cat /dev/zero >/home/ada/.ssh/filler", "root")
        up = "coterie up --detach --hosts lab1,lab2 --through-ssh"
        desk.run(up, says=["lab2: the other hosts cannot log in there", "No space left on device"])
        desk.run(PIPELINE)
        desk.run("coterie down --delete-data")
        for host in (first, second):
            host.run(f"cmp {KEYS} own-keys && ! ls .ssh | grep coterie")


def test_host_keys_come_from_the_hosts_and_are_checked(programs):
    with machines(programs, "lab1", "lab2", "lab3") as (desk, *hosts):
        for host in hosts:
            admit_only(host, 22, REFUSE)
        config = ("Host lab1\n UserKnownHostsFile /dev/null\n StrictHostKeyChecking no\n"
                  "Host lab2\n UserKnownHostsFile none\n KnownHostsCommand /bin/cat '/home/ada/my hosts'\n"
                  "Host lab3\n UserKnownHostsFile '/home/ada/my hosts'\n")
        desk.run(f"mv .ssh/known_hosts 'my hosts'; printf %s {shlex.quote(config)} >.ssh/config")
        desk.run("printf 'through-ssh: true\\nlike-ssh: yes\\nlogin-env: false\\n' >up.yaml")
        said = desk.run("coterie up --detach --hosts lab1,lab2,lab3 --config up.yaml")
        assert "authorized_keys on lab1, lab2, lab3 has a key of the cluster" in said

        desk.run("rm /home/host-key*; ssh-keygen -q -t ed25519 -N '' -f /home/host-key", "root")
        for host in hosts:
            stop_sshd(host)
            start_sshd(host)
        until("another host key is refused", lambda: "Host key verification failed" in hosts[0].attempt(f"cat {NODE}/agent.log").stdout, 120)


def test_a_failed_up_leaves_no_authorized_keys_that_it_has_made(programs):
    with machines(programs, "lab1", "lab2") as (desk, *hosts):
        desk.run(f"mv {KEYS} {KEYS}2")
        hosts[0].firewall(f"-I INPUT -s {hosts[1].address} -p tcp --syn -j REJECT")
        hosts[1].firewall(f"-I INPUT -s {hosts[0].address} -p tcp --syn -j REJECT")
        failed = desk.attempt("coterie up --detach --hosts lab1,lab2 --through-ssh")
        assert desk.run("ls .ssh").split() == ["authorized_keys2", "id_ed25519", "id_ed25519.pub", "known_hosts"]
        assert failed.returncode == 1 and "a rate limit such as ufw limit" in failed.stderr and "waiting" not in failed.stderr, failed.stderr


@contextlib.contextmanager
def office(programs):
    """Yields the desk and three desktops behind one router, and a server that admits only ssh."""
    with machines(programs, "labgate", "lab1", "lab2", "lab3", "lab4") as (desk, gate, server, *desktops):
        put_behind_router([desk, *desktops], gate)
        admit_only(server, 22, PROHIBIT)
        yield desk, server, desktops


def test_up_repeats_the_logins_that_sshd_drops(programs):
    with office(programs) as (desk, server, _):
        # Each login holds the only place for a second, so that those of the desktops overlap.
        server.run(f"echo 'sleep 0.5; cat /home/ada/{KEYS}' >/etc/slow-keys", "root")
        slow = "MaxStartups 1\nAuthorizedKeysFile none\nAuthorizedKeysCommand /bin/sh /etc/slow-keys\nAuthorizedKeysCommandUser ada"
        configure_sshd(server, shlex.quote(slow))
        desk.run(OFFICE_UP)
        assert "MaxStartups" in server.run("cat /tmp/sshd.log", "root")
        assert alive(server) == ["lab1", "lab2", "lab3", "lab4"]


@pytest.mark.long
def test_hosts_behind_one_router_stay_within_a_rate_limit(programs):
    def rejected():
        return server.run("iptables -nvxL INPUT | awk '/hit_count/ { print $1 }'", "root").strip()

    with office(programs) as (desk, server, desktops):
        limit_ssh(server)
        desk.run(OFFICE_UP)
        time.sleep(31)  # Until then, the hosts have no login left.
        stop_sshd(server)
        until("status names the limit", lambda: "a rate limit" in desktops[0].attempt(f"cat {NODE}/agent.log").stdout)
        time.sleep(10)
        start_sshd(server)
        began = time.monotonic()
        desk.run("ssh lab1 true")
        until("the tunnels are back", lambda: len(json.loads(server.run(f"cat {NODE}/data/tunnels/report.json"))["open"]) == len(desktops), 120)
        print(f"{time.monotonic() - began:.0f} s")
        desk.run("ssh lab1 true")
        assert rejected() == "0"
        # A host that starts again knows its neighbours without a session.
        remembered = json.loads(desktops[0].run(f"cat {NODE}/data/tunnels/neighbours.json")).values()
        assert max(len(each["ids"]) for each in remembered) == len(desktops)


@pytest.mark.long
def test_up_outlasts_a_rate_limit(programs):
    """The limit admits two connections, so it rejects first the desk's own login, and then a desktop's."""
    with office(programs) as (desk, server, _):
        limit_ssh(server, rejected=3)
        desk.run("while ssh lab1 true; do :; done; " + OFFICE_UP, says=["because the connection to lab1 was refused", "for a possible rate limit on ssh to pass"])
        assert alive(server) == ["lab1", "lab2", "lab3", "lab4"]


def test_containers_with_the_same_address(programs):
    """Each is behind a forwarded port of its machine."""
    with machines(programs, "lab1", "lab2", "lab3") as (desk, *hosts):
        for host in hosts:
            host.run("ip link add inner up type bridge && ip address add 172.17.0.2/16 dev inner", "root")
            host.firewall("-t nat -A PREROUTING -p tcp --dport 22 -j DNAT --to-destination 172.17.0.2")
            admit_only(host, 22, REFUSE)
        assert [host["address"] for host in desk.json(UP)["hosts"]] == [f"172.17.0.2:{port}" for port in (7630, 7640, 7650)]
        check_all_kinds_of_work(desk, hosts, start_service(desk, "lab2", "lab3"))


@pytest.mark.long
def test_open_tcp_needs_no_ssh_between_the_hosts(programs):
    with machines(programs, "lab1", "lab2") as (desk, *hosts):
        for host in hosts:
            admit_only(host, 7630, REFUSE)
            host.firewall(f"-I INPUT -s {desk.address} -j ACCEPT")
        desk.run("coterie up --detach --hosts lab1,lab2 --through-ssh")
        desk.run(PIPELINE)
        assert (alive(hosts[1]), problems(hosts[0])) == (["lab1", "lab2"], {})
        desk.run(AGAIN + " --unset through-ssh", code=1, says=["--through-ssh stays, because lab1 cannot reach"])


@pytest.mark.long
def test_python_leaves_a_host_whose_tunnels_are_cut(programs):
    with machines(programs, "lab1", "lab2", "lab3") as (desk, *hosts):
        for host in hosts:
            admit_only(host, 22, REFUSE)
        desk.run(UP)
        with running(desk, python(SLOW_CALLS)) as client:
            assert client.stdout.readline() == "0\n"
            hosts[0].firewall(f"-I INPUT -s {hosts[1].address},{hosts[2].address} -j DROP")
            began = time.monotonic()
            assert client.stdout.read().split() == [str(number) for number in range(1, 12)]
            print(f"{time.monotonic() - began:.0f} s")
            assert client.wait() == 0


@pytest.mark.long
@pytest.mark.parametrize("passes_udp", [True, False])
def test_a_link_that_returns_only_briefly_ends_no_shard(programs, passes_udp):
    """The outages together are far longer than the grace period. The returning host also costs no other its root."""
    with machines(programs, "lab1", "lab2", "lab3") as (desk, *hosts):
        for host in hosts:
            admit_only(host, 22, tracks_udp=passes_udp)
        # Work stays on a lost host anyway unless the others have room for it.
        desk.run(UP.replace("--cores 2", "--cores 6") + " --login-env")
        desk.run(f"coterie scatter --detach --name job --index 6 --parallel 6 --leaf {shlex.quote(WAITING)}")
        until("all shards run", lambda: len(desk.attempt("cat settled").stdout.splitlines()) == 6, 120)
        began = desk.run("cat began")
        root = desk.run("coterie get pod gather-job-root").split()
        victim, witness, _ = sorted(hosts, key=lambda host: host.name not in root)
        assert victim.name in began
        for _ in range(4):
            run("ip", "link", "set", f"port{victim.pid}", "down")
            time.sleep(40)
            run("ip", "link", "set", f"port{victim.pid}", "up")
            time.sleep(5)
        until("all nodes are back", lambda: len(alive(witness)) == len(hosts) and not problems(witness), 120)
        events = witness.run(elsewhere("host") + "coterie events")
        desk.run("touch go")
        assert desk.run("coterie gather result job") == "0\n1\n2\n3\n4\n5\n"
        assert desk.run("cat began") == began, events
        assert [line for line in events.splitlines() if ("pod.evict" in line or "member.dead" in line) and victim.name not in line] == []


@pytest.mark.long
def test_a_killed_tunnel_process_ends_no_shard(programs):
    """Its connections are reset, so other attempts may start. The first ones return, and the client reports no restart of them."""
    with machines(programs, "lab1", "lab2", "lab3") as (desk, *hosts):
        for host in hosts:
            admit_only(host, 22, REFUSE)
        desk.run(UP + " --login-env")
        leaf = shlex.quote(WAITING + " $COTERIE_ATTEMPT")
        with running(desk, f"coterie scatter --index 6 --parallel 6 --leaf {leaf} 2>&1") as client:
            until("all shards run", lambda: len(desk.attempt("cat settled").stdout.splitlines()) == 6, 120)
            for host in hosts:
                host.run(f"kill -KILL $(cat {NODE}/data/tunnels/lock)")
            until("the tunnels are back", lambda: sum(len(logins(host)) for host in hosts) == 3 and not problems(hosts[0]), 120)
            desk.run("sleep 10; touch go")
            said = client.stdout.read()
        assert [line for line in said.splitlines() if not line.startswith("coterie: ")] == [f"{shard} 1" for shard in range(6)]
        assert "more shard" not in said


@pytest.mark.long
def test_a_recovery_gives_the_survivors_new_keys(programs):
    """A node that is reset keeps its address. The laptop that runs the recovery has no `known_hosts`."""
    with machines(programs, *(f"lab{number}" for number in range(1, 5))) as (desk, *hosts):
        for host in hosts:
            admit_only(host, 22, REFUSE)
        desk.run(UP + " --workers lab4")
        for host in hosts[:2]:
            lose(host)
            host.firewall("-I INPUT -p tcp -j REJECT")
        desk.run("printf 'UserKnownHostsFile /dev/null\\nStrictHostKeyChecking no\\n' >.ssh/config")
        desk.run(AGAIN + " --lost lab1,lab2")
        until("the old keys are gone", lambda: len(cluster_lines(desk)) == 2)
        desk.run("set -o pipefail; seq 9 | coterie scatter --on kubernetes.io/hostname=lab4 --leaf cat | cmp - <(seq 9)")
        assert (alive(hosts[3]), problems(hosts[2])) == (["lab3", "lab4"], {})


@pytest.mark.long
@pytest.mark.parametrize(("megabytes", "rate"), [(1000, None), (60, "20mbit")])
def test_bulk_data_causes_no_election(programs, megabytes, rate):
    """Prints the time of the same job with open ports, and through tunnels."""
    with machines(programs, "lab1", "lab2", "lab3") as (desk, *hosts):
        desk.run(f"head -c {megabytes}000000 /dev/urandom >data")
        for host in hosts if rate else ():
            run("tc", "qdisc", "add", "dev", f"port{host.pid}", "root", "tbf", "rate", rate, "burst", "32kb", "latency", "100ms")
        expected = desk.run("sha256sum <data")
        for way in ("direct", "tunnels"):
            desk.run(UP)
            before, began = term(hosts[0]), time.monotonic()
            assert hosts[0].run(elsewhere("host") + "set -o pipefail; coterie scatter --bytes 8M --leaf cat <data | sha256sum") == expected
            print(f"{way}: {time.monotonic() - began:.1f} s")
            assert term(hosts[0]) == before
            desk.run("coterie down --delete-data")
            for host in hosts:
                admit_only(host, 22)
