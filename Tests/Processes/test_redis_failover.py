"""The Redis ambassador lets the old master acknowledge no write once a promotion can be seen."""

import concurrent.futures
import contextlib
import itertools
import socket
import subprocess
import threading
import time

import pytest
from cluster import Client, until

SERVERS, SENTINELS, PROXY, SERVICE = (7001, 7002), (7101, 7102), 7200, 7300
HOLD = "writes wait up to"


def redis(port, *words):
    return subprocess.run(["redis-cli", "-p", str(port), *map(str, words)], capture_output=True, text=True, timeout=60, check=False).stdout


@contextlib.contextmanager
def server(directory, port, settings="", *flags):
    path = directory / f"{port}.conf"
    path.write_text(f"port {port}\nlogfile {port}.log\n" + (settings if flags else f"save ''\ndbfilename {port}.rdb\nrepl-diskless-sync-delay 0\n{settings}"))
    with subprocess.Popen(["redis-server", path, *flags], cwd=directory) as process:
        try:
            until(f"{port} answers", lambda: redis(port, "ping") == "PONG\n")
            yield
        finally:
            process.kill()


def await_replica(port):
    """A master begins to stream to a new replica up to a second after the link is up."""
    until(f"{port} follows its master", lambda: "master_link_status:up" in redis(port, "info", "replication"))
    master = next(other for other in SERVERS if other != port)
    mark = redis(master, "incr", "mark")
    until(f"{port} gets writes", lambda: redis(port, "get", "mark") == mark)


@contextlib.contextmanager
def servers(directory):
    with server(directory, SERVERS[0]), server(directory, SERVERS[1], f"replicaof 127.0.0.1 {SERVERS[0]}"):
        await_replica(SERVERS[1])
        yield


@contextlib.contextmanager
def ambassador(programs, directory, *words):
    """Yields a function that returns the ambassador's log."""
    (directory / "proxy.log").write_text("")
    with Client(programs, directory).running("proxy", "ambassador", "redis", "--listen", f"127.0.0.1:{PROXY}", *words):
        log = (directory / "proxy.log").read_text
        until("the ambassador knows the replica", lambda: "reads may go to" in log())
        yield log


def write(stop, name, acknowledged):
    """Adds members to a set, plainly or in transactions, and reconnects as a client would."""
    numbers = itertools.count()
    while not stop.is_set():
        with contextlib.suppress(ConnectionError), socket.create_connection(("127.0.0.1", PROXY), 60) as connection, connection.makefile("rb") as replies:
            while not stop.wait(0.002):
                member = f"{name}-{next(numbers)}"
                request, expected = f"SADD orders {member}\r\n", b":1\r\n"
                if name == "multi":
                    request, expected = f"MULTI\r\n{request}EXEC\r\n", b"+OK\r\n+QUEUED\r\n*1\r\n:1\r\n"
                sent = time.monotonic()
                connection.sendall(request.encode())
                if replies.read(len(expected)) != expected:
                    break
                acknowledged[member] = (sent, time.monotonic())


@contextlib.contextmanager
def writers():
    """Yields the acknowledged members, with the times of their requests and replies. Each writer has some before and after the block."""
    stop, acknowledged, names = threading.Event(), {}, ("plain", "multi")

    def await_writes():
        now = time.monotonic()
        until("all writers succeed", lambda: {member.split("-")[0] for member, (sent, _) in acknowledged.copy().items() if sent > now} == set(names))

    with concurrent.futures.ThreadPoolExecutor() as pool:
        runs = [pool.submit(write, stop, name, acknowledged) for name in names]
        try:
            await_writes()
            yield acknowledged
            await_writes()
        finally:
            stop.set()
        for run in runs:
            run.result()


def fail_over(programs, directory):
    """Returns the writes that were acknowledged, those that were lost, and the lost ones that were sent after the promotion."""
    directory.mkdir()
    monitor = f"sentinel monitor main 127.0.0.1 {SERVERS[0]} 1"
    with servers(directory), server(directory, SENTINELS[0], monitor, "--sentinel"), server(directory, SENTINELS[1], monitor, "--sentinel"):
        # The ambassador asks the first Sentinel, and the other one leads the failover.
        words = [word for port in SENTINELS for word in ("--sentinel", f"127.0.0.1:{port}")]
        with ambassador(programs, directory, *words, "--master-name", "main") as log, writers() as acknowledged:
            until("the failover begins", lambda: redis(SENTINELS[1], "sentinel", "failover", "main") == "OK\n")
            until("the replica is promoted", lambda: redis(SERVERS[1], "role").startswith("master"))
            promoted = time.monotonic()
            until("the ambassador switches", lambda: f"the master is 127.0.0.1:{SERVERS[1]} now" in log())
        lost = set(acknowledged) - set(redis(SERVERS[1], "smembers", "orders").split())
        # On a stalled machine, Sentinel can take longer than the hold, whose end lets writes go to the old master again.
        began = max((replied for member, (_, replied) in acknowledged.items() if replied < promoted), default=promoted)
        limit = began + 2 if "has not changed" in log() else float("inf")
        return acknowledged, lost, {member for member in lost if promoted < acknowledged[member][0] and acknowledged[member][1] < limit}


@pytest.mark.parametrize("count", [1, pytest.param(20, marks=pytest.mark.long)])
def test_a_planned_failover_loses_no_write_after_the_promotion(programs, tmp_path, count):
    rounds = [fail_over(programs, tmp_path / str(number)) for number in range(count)]
    acknowledged, lost, late = (sum(map(len, column)) for column in zip(*rounds, strict=True))
    longest = max(replied - sent for writes, _, _ in rounds for sent, replied in writes.values())
    print(f"{count} failovers: {acknowledged} writes acknowledged, {lost} lost, {late} of them after the promotion; longest wait {longest:.2f} s")
    assert late == 0


@contextlib.contextmanager
def service(port):
    """An address that leads to `port`. As with a Service, its open connections outlast it."""
    with subprocess.Popen(["socat", f"TCP-LISTEN:{SERVICE},fork,reuseaddr", f"TCP:127.0.0.1:{port}"]) as process:
        try:
            until("the address answers", lambda: redis(SERVICE, "ping") == "PONG\n")
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("words", [("--discover", f"127.0.0.1:{SERVERS[0]}"), ("--master", f"127.0.0.1:{SERVICE}", "--replica", f"127.0.0.1:{SERVERS[1]}")])
def test_the_new_master_gets_a_held_write(programs, tmp_path, words):
    with (servers(tmp_path), service(SERVERS[0]) as address, ambassador(programs, tmp_path, *words) as log,
          socket.create_connection(("127.0.0.1", PROXY), 60) as connection):
        connection.sendall(b"SET before 1\r\n")
        assert connection.recv(99) == b"+OK\r\n"
        address.kill()
        address.wait()
        with service(SERVERS[1]):
            redis(SERVERS[1], "replicaof", "no", "one")
            until("the ambassador holds writes", lambda: HOLD in log())
            connection.sendall(b"SET held 1\r\n")
            redis(SERVERS[0], "replicaof", "127.0.0.1", SERVERS[1])
            reply = connection.recv(99)
        # On a stalled machine, the hold can end before the switchover.
        assert (reply, redis(SERVERS[1], "get", "held")) == (b"+OK\r\n", "1\n") or "has not changed" in log()


def test_a_tunnel_s_write_is_held(programs, tmp_path):
    with (servers(tmp_path), ambassador(programs, tmp_path, "--discover", f"127.0.0.1:{SERVERS[0]}") as log,
          socket.create_connection(("127.0.0.1", PROXY), 60) as connection):
        connection.sendall(b"CLIENT TRACKING on\r\n")
        assert connection.recv(99) == b"+OK\r\n"
        redis(SERVERS[1], "replicaof", "no", "one")
        until("the ambassador holds writes", lambda: HOLD in log())
        connection.sendall(b"SET held 1\r\n")
        assert connection.recv(99) == b"+OK\r\n"
        assert "has not changed" in log()


@pytest.mark.parametrize("words", [("--discover", f"127.0.0.1:{SERVERS[0]}"), ("--master", f"127.0.0.1:{SERVERS[0]}", "--replica", f"127.0.0.1:{SERVERS[1]}")])
def test_a_detached_replica_delays_writes_once(programs, tmp_path, words):
    with servers(tmp_path), ambassador(programs, tmp_path, *words) as log:
        redis(SERVERS[1], "replicaof", "no", "one")
        until("the ambassador holds writes", lambda: HOLD in log())
        assert redis(PROXY, "set", "kept", "1") == "OK\n"
        assert "has not changed" in log()
        assert redis(SERVERS[0], "get", "kept") == "1\n"
        redis(SERVERS[1], "client", "kill", "type", "normal")
        redis(SERVERS[1], "config", "set", "slowlog-log-slower-than", 0)
        until("the ambassador has asked the stray master again", lambda: redis(SERVERS[1], "slowlog", "get", 99).count("replication") >= 2)
        assert redis(PROXY, "set", "kept", "2") == "OK\n"
        assert log().count(HOLD) == 1
