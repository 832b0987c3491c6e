"""The log sidecar counts a line as delivered only if a TCP server has read it."""

import contextlib
import json
import socket
import subprocess
import threading
import time

import pytest
from cluster import BRIDGE_IP, TIMEOUT, Client, until
from test_flows import apply, deployment, listed, log_server, service

#: Like syslog-ng, this server closes each connection beyond the tenth without reading.
LIMITED_SERVER = """
import os, socket, threading
def read(c):
    for line in c.makefile("rb"): os.write(1, line)
    c.close()
listener = socket.create_server(("", 8080))
while True:
    c = listener.accept()[0]
    c.close() if threading.active_count() > 10 else threading.Thread(target=read, args=[c]).start()
"""


@contextlib.contextmanager
def running(*words, **options):
    with subprocess.Popen(words, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def balancer(directory, port, server_port):
    """HAProxy closes each connection in order after 3 s while its server is away."""
    settings = directory / "haproxy.cfg"
    settings.write_text(f"global\n maxconn 99\nlisten logs\n bind :{port}\n timeout connect 5s\n timeout client 50s\n timeout server 50s\n"
                        f" server only 127.0.0.1:{server_port}\n")
    return running("/usr/sbin/haproxy", "-f", settings)


def sidecar(client, port, *options):
    return client.running("sidecar", "sidecar", "logs", "--to", f"tcp://127.0.0.1:{port}", "--file", str(client.directory / "a.log"), *options)


def counter(name, count, target):
    return deployment(name, f"for n in $(seq {count}); do echo $n; sleep 1; done; sleep 9999", f"sidecar logs --to tcp://{target}")


def numbers(lines):
    return [int(json.loads(line)["message"]) for line in lines]


def delivered(client, name):
    pods = [pod["metadata"]["name"] for pod in client.json("get", "pods", "-l", f"app={name}")["items"]]
    return sum(flow["delivered"] for pod in pods for flow in client.json("describe", "pod", pod).get("flows", []))


def test_lines_wait_for_a_server_that_turns_connections_away(programs, tmp_path):
    client = Client(programs, tmp_path)
    (client.directory / "a.log").write_text("1\n2\n")
    with socket.create_server(("127.0.0.1", 7710)) as listener, sidecar(client, 7710) as process:
        listener.settimeout(TIMEOUT)
        # Like a proxy, this takes the bytes and closes in order.
        for turn in range(4):
            with listener.accept()[0] as connection:
                if turn == 0:
                    assert connection.recv(1 << 16)
                connection.shutdown(socket.SHUT_WR)
                while connection.recv(1 << 16):
                    pass
        with listener.accept()[0] as connection, connection.makefile() as reader:
            process.terminate()
            assert numbers(reader) == [1, 2]
        assert process.wait(TIMEOUT) == 0


def test_a_balancer_without_a_server_moves_no_checkpoint(programs, tmp_path):
    client, spool = Client(programs, tmp_path), tmp_path / "spool"
    (client.directory / "a.log").write_text("1\n2\n")
    with balancer(tmp_path, 7710, 7711):
        until("the balancer listens", lambda: socket.create_connection(("127.0.0.1", 7710))).close()
        with sidecar(client, 7710, "--spool", str(spool)) as process:
            until("the balancer has closed", lambda: "is there again" in (client.directory / "sidecar.log").read_text())
        assert process.returncode == 1
        with log_server(7711) as lines, sidecar(client, 7710, "--spool", str(spool)) as process:
            until("the lines have arrived", lambda: len(lines) >= 2)
        assert set(numbers(lines)) == {1, 2} and process.returncode == 0


@pytest.mark.long
@pytest.mark.parametrize("kind", ["nc -dl", "nc -dlk", "closes at the next accept", "never closes"])
def test_simple_servers_get_each_line_once(programs, tmp_path, kind):
    client, received = Client(programs, tmp_path), tmp_path / "received"

    def serve(listener, out):
        earlier = []
        with contextlib.suppress(OSError):
            while True:
                earlier.append(listener.accept()[0])
                if kind != "never closes" and len(earlier) > 1:
                    earlier.pop(0).close()
                while data := earlier[-1].recv(1 << 16):
                    out.write(data)

    with contextlib.ExitStack() as stack:
        out = stack.enter_context(received.open("wb", 0))
        if kind.startswith("nc"):
            stack.enter_context(running(*kind.split(), "127.0.0.1", "7710", stdout=out))
        else:
            threading.Thread(target=serve, args=(stack.enter_context(socket.create_server(("127.0.0.1", 7710))), out), daemon=True).start()
        with (client.directory / "a.log").open("w", 1) as log, sidecar(client, 7710) as process:
            for number in range(70):
                print(number, file=log)
                time.sleep(1)
        assert numbers(received.read_text().splitlines()) == list(range(70)) and process.returncode == 0


@pytest.mark.long
def test_twelve_pods_share_ten_connections(new_cluster):
    talkers = counter("talk", 60, "logs:80")
    talkers["spec"]["replicas"] = 12
    with new_cluster(2, hosts=True) as cluster:
        client = cluster.client()
        apply(client, service("logs"), deployment("logs", f"exec /usr/bin/python3 -c '{LIMITED_SERVER}'"), talkers)
        until("all lines count as delivered", lambda: delivered(client, "talk") == 720, 300)
        assert len(set(client.run("logs", "logs-0").splitlines())) == 720
        until("no problem is listed", lambda: not listed(client))


@pytest.mark.long
def test_lines_outlast_a_balancer_without_a_server_and_a_forgetful_firewall(new_cluster, tmp_path):
    with new_cluster(1, hosts=True) as cluster:
        cluster.enter_bridge()
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True, timeout=TIMEOUT)
        client = cluster.client()
        with balancer(tmp_path, 7710, 7711), log_server(7712) as guarded:
            apply(client, counter("balanced", 40, f"{BRIDGE_IP}:7710"), counter("guarded", 40, f"{BRIDGE_IP}:7712"))
            until("the first line has passed", lambda: guarded)
            port = subprocess.check_output(["ss", "-Htn", "sport", "7712"], text=True, timeout=TIMEOUT).split(":")[-1].strip()
            subprocess.run(["iptables", "-I", "INPUT", "-p", "tcp", "--sport", port, "--dport", "7712", "-j", "DROP"], check=True, timeout=TIMEOUT)
            until("the firewall's lines count as delivered", lambda: delivered(client, "guarded") == 40, 120)
            assert set(numbers(guarded)) == set(range(1, 41))
            until("the balancer is listed", lambda: ("cannotShip", "balanced") in listed(client))
            assert delivered(client, "balanced") == 0
            with log_server(7711) as balanced:
                until("the balancer's lines count as delivered", lambda: delivered(client, "balanced") == 40, 120)
                assert numbers(balanced) == list(range(1, 41))
