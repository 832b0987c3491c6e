"""A connection through a Service, a node port or an ambassador behaves like a direct one, also when a host dies."""

import contextlib
import json
import socket
import struct
import subprocess
import time

import pytest
from cluster import TIMEOUT, is_ready, until

PORT, NODE_PORT = 8000, 30100
#: Takes one-line orders on each connection. It does not handle SIGTERM.
SERVER = """
import fcntl, socket, struct, threading, time
def serve(c):
    try:
        for line in c.makefile("rb", 0):
            word, number = line.split()
            if word == b"wait":
                print("asked", flush=True)
                time.sleep(int(number))
                c.sendall(b"done")
            else:
                c.sendall(b"x" * int(number))
            if word == b"reset":
                while struct.unpack("i", fcntl.ioctl(c, 0x5411, bytes(4)))[0]:  # SIOCOUTQ: a reset drops what is unacknowledged
                    time.sleep(0.001)
                c.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                return
        c.sendall(b"after the end")
    except ConnectionResetError:
        print("the client has reset", flush=True)
    finally:
        c.close()
listener = socket.create_server(("", 8000))
while True:
    threading.Thread(target=serve, args=[listener.accept()[0]]).start()
"""
#: For each NAME=HOST:PORT, waits in BLPOP and in SUBSCRIBE, and prints what ends the wait.
WAITER = """
import os, socket, sys, threading, time
def wait(name, address, command):
    while True:
        try:
            c = socket.create_connection(address.split(":"))
            c.sendall(b"ping\\r\\n")
            if c.recv(99) == b"+PONG\\r\\n": break
        except OSError: pass
        time.sleep(0.2)
    c.sendall(command.encode() + b"\\r\\n")
    try:
        if command.startswith("subscribe"): c.recv(99)
        end = "data" if c.recv(99) else "close"
    except ConnectionResetError: end = "reset"
    os.write(1, f"{name} {command.split()[0]} {end}\\n".encode())
for name, address in (word.split("=") for word in sys.argv[1:]):
    for command in "blpop jobs 0", "subscribe news":
        threading.Thread(target=wait, args=[name, address, command]).start()
time.sleep(9999)
"""
REDIS = ["redis-server", "--protected-mode", "no", "--save", "", "--dir", "/tmp", "--tcp-keepalive", "0", "--port", str(PORT)]


def container(name, command, **fields):
    return {"name": name, "image": "localhost/host", "command": command, **fields}


def pod(name, node, command, *ambassadors, **fields):
    sidecars = [container(f"ambassador-{number}", ["coterie", "ambassador", *words.split()], restartPolicy="Always")
                for number, words in enumerate(ambassadors)]
    spec = {"nodeName": node, "terminationGracePeriodSeconds": 1, "containers": [container("app", command, **fields)], "initContainers": sidecars}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}


def server(node, command):
    return pod("server", node, command, readinessProbe={"tcpSocket": {"port": PORT}, "periodSeconds": 1})


def movable(standalone):
    template = {"metadata": {"labels": standalone["metadata"]["labels"]}, "spec": {**standalone["spec"], "nodeName": None}}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": standalone["metadata"]["name"]},
            "spec": {"selector": {"matchLabels": template["metadata"]["labels"]}, "template": template}}


SERVICE = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "server"},
           "spec": {"type": "NodePort", "selector": {"app": "server"}, "ports": [{"port": PORT, "nodePort": NODE_PORT}]}}


def apply(client, *objects):
    client.run("apply", "--wait", "--timeout", f"{TIMEOUT}s", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def connect(node):
    return until("the node port is open", lambda: socket.create_connection((node.ip, NODE_PORT), TIMEOUT))


def read_to_end(connection):
    """The bytes, and how they ended."""
    data = bytearray()
    with connection:
        try:
            while more := connection.recv(1 << 16):
                data += more
        except ConnectionResetError:
            return bytes(data), "reset"
    return bytes(data), "close"


def redis(client, name, *command):
    return client.run("exec", name, "--", "redis-cli", "-p", str(PORT), *command)


def start_waiters(cluster, node, target, **more):
    """Starts a pod that waits at `target` directly and behind ambassadors. Returns the names of its waits."""
    ambassadors = [f"redis --master {target}", f"tcp --listen 127.0.0.1:6380 --to {target}"]
    routes = {"direct": target, "redis": "127.0.0.1:6379", "tcp": "127.0.0.1:6380"}
    for number, (name, way) in enumerate(more.items(), 6381):
        ambassadors.append(f"tcp --listen 127.0.0.1:{number} {way}")
        routes[name] = f"127.0.0.1:{number}"
    waiter = pod("waiter", node, ["/usr/bin/python3", "-c", WAITER, *map("=".join, routes.items())], *ambassadors)
    waiter["metadata"]["annotations"] = {"coterie.internal/allow": "pods"}
    apply(cluster.client([node]), waiter)
    return {f"{name} {command}" for name in routes for command in ("blpop", "subscribe")}


def await_waiters(ask, count):
    until("all clients wait", lambda: f"blocked_clients:{count}" in ask("info", "clients") and ask("pubsub", "numsub", "news").split()[1] == str(count))


def endings(client):
    return dict(line.rsplit(" ", 1) for line in client.run("logs", "waiter", "-c", "app").splitlines())


def await_endings(client, waits, seconds=TIMEOUT):
    until("all waits end", lambda: endings(client).keys() == waits, seconds)
    return endings(client)


def test_resets_and_half_closes_pass_and_a_drain_waits_for_a_later_answer(new_cluster):
    with new_cluster(2, hosts=True) as cluster:
        cluster.enter_bridge()
        client = cluster.client()
        apply(client, SERVICE, server("h1", ["/usr/bin/python3", "-c", SERVER]))
        # The first node port leads straight to the pod, and the second through a tunnel.
        for count, node in enumerate(cluster.nodes, 1):
            for size in (0, 1, 1, 1, 3 << 20):
                connection = connect(node)
                connection.sendall(b"reset %d\n" % size)
                data, end = read_to_end(connection)
                assert (len(data), end) == (size, "reset")

            connection = connect(node)
            connection.shutdown(socket.SHUT_WR)
            assert read_to_end(connection) == (b"after the end", "close")

            with connect(node) as connection:
                connection.sendall(b"send 1\n")
                assert connection.recv(1) == b"x"
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            until("the server sees the reset", lambda count=count: client.run("logs", "server").count("the client has reset") == count)

        with connect(cluster["h2"]) as connection:
            connection.sendall(b"send 1\n")
            assert connection.recv(1) == b"x"
            connection.sendall(b"wait 5\n")
            until("the request has arrived", lambda: "asked" in client.run("logs", "server"))
            client.run("delete", "pod", "server")
            assert connection.recv(4) == b"done"


def test_waiting_clients_are_reset_when_their_pod_is_replaced(new_cluster):
    with new_cluster(3, hosts=True) as cluster:
        apply(cluster.client(), SERVICE, movable(server(None, REDIS)))
        victim = cluster.client().json("get", "pod", "server-0")["spec"]["nodeName"]
        survivor = cluster.others(victim)[0]
        client = cluster.client([survivor])
        waits = start_waiters(cluster, survivor, f"server:{PORT}", stream=f"--service server-0/@port-{PORT}")
        await_waiters(lambda *command: redis(client, "server-0", *command), len(waits) // 2)
        cluster.power_off(victim)
        until("the pod is replaced", lambda: (found := client.json("get", "pod", "server-0"))["spec"].get("nodeName") != victim and is_ready(found))
        # Keepalive probes would take a minute.
        assert await_endings(client, waits, 15) == dict.fromkeys(waits, "reset")


@pytest.mark.long
def test_a_server_loses_only_the_connections_of_a_pod_that_is_given_up(new_cluster):
    command = ["sh", "-c", f"until redis-cli -h server -p {PORT} blpop jobs 0; do sleep 1; done"]
    with new_cluster(3, hosts=True) as cluster:
        apply(cluster.client(), SERVICE, movable(pod("moved", None, command)))
        victim = cluster.client().json("get", "pod", "moved-0")["spec"]["nodeName"]
        survivor, other = cluster.others(victim)
        client = cluster.client([survivor])
        apply(client, server(survivor, REDIS), pod("bystander", other, command))

        def blocked():
            return {line.split()[0] for line in redis(client, "server", "client", "list").splitlines() if "cmd=blpop" in line}

        before = until("both clients wait", lambda: len(found := blocked()) == 2 and found)
        cluster.power_off(victim)
        until("the replacement waits", lambda: blocked() - before)
        # Keepalive probes would take a minute.
        until("the old wait has ended", lambda: before - blocked(), 15)
        # The proxy checks each connection every 5 s.
        time.sleep(6)
        assert len(before & blocked()) == 1


@pytest.mark.long
def test_waiting_clients_learn_of_a_dead_host_whose_pod_is_not_replaced(new_cluster):
    with new_cluster(3, hosts=True) as cluster:
        cluster.enter_bridge()
        client = cluster.client(["h1"])
        apply(client, SERVICE, server("h2", REDIS))
        waits = start_waiters(cluster, "h1", f"server:{PORT}")
        await_waiters(lambda *command: redis(client, "server", *command), len(waits) // 2)
        late = connect(cluster["h1"])
        late.sendall(b"ping\r\n")
        assert late.recv(99) == b"+PONG\r\n"
        cluster.power_off("h2")
        # TCP sends no keepalive probes while this request is unacknowledged.
        late.sendall(b"blpop jobs 0\r\n")
        assert await_endings(client, waits, 120) == dict.fromkeys(waits, "reset")
        assert read_to_end(late) == (b"", "reset")


@pytest.mark.long
def test_waiting_clients_learn_of_a_dead_host_outside_the_cluster(new_cluster):
    cluster = new_cluster(2, hosts=True)
    outside = cluster.nodes.pop()
    with cluster, subprocess.Popen(outside.inside(*REDIS), stdout=subprocess.DEVNULL) as process, contextlib.ExitStack() as cleanup:
        cleanup.callback(process.kill)
        waits = start_waiters(cluster, "h1", f"{outside.ip}:{PORT}")
        await_waiters(lambda *command: subprocess.run(outside.inside("redis-cli", "-p", str(PORT), *command), capture_output=True, text=True,
                                                      timeout=TIMEOUT, check=False).stdout, len(waits) // 2)
        with cluster.unplugged(outside.name):
            assert set(await_endings(cluster.client(), waits, 120).values()) <= {"reset", "close"}


@pytest.mark.long
def test_idle_connections_survive_short_outages_and_ten_quiet_minutes(new_cluster):
    with new_cluster(3, hosts=True) as cluster:
        cluster.enter_bridge()
        client = cluster.client(["h1"])
        apply(client, SERVICE, server("h2", REDIS))
        waits = start_waiters(cluster, "h1", f"server:{PORT}", stream=f"--service server/@port-{PORT}")
        await_waiters(lambda *command: redis(client, "server", *command), len(waits) // 2)
        # This client leaves a large answer unread, so that its relays face closed TCP windows all the time.
        size = 32 << 20
        redis(client, "server", "setrange", "large", str(size - 1), "x")
        slow = connect(cluster["h1"])
        slow.sendall(b"get large\r\nquit\r\n")
        for name in ("h2", "h1"):
            with cluster.unplugged(name):
                time.sleep(3)
            cluster.await_agreement()
        time.sleep(600)
        assert endings(client) == {}
        assert len(read_to_end(slow)[0]) == len(f"${size}\r\n\r\n+OK\r\n") + size
        redis(client, "server", "rpush", "jobs", *"x" * (len(waits) // 2))
        redis(client, "server", "publish", "news", "x")
        assert await_endings(client, waits) == dict.fromkeys(waits, "data")
