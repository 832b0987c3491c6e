"""What the benchmarks beside etcd and beanstalkd share: a place to work in, load generators, the systems, and what a process costs."""
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path

from cluster import REPOSITORY, Cluster, Failure, isolate, note


def free_ports(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [s.getsockname()[1] for s in sockets]
    for s in sockets:
        s.close()
    return ports


class Workshop:
    """A directory on the real disk for all that a run writes, and every cluster and process that it started. `close` ends
    them, whatever has happened."""

    def __init__(self, binaries):
        isolate()
        self.binaries = binaries
        self.peers = os.path.abspath(os.environ.get("COTERIE_PEERS", REPOSITORY / "Benchmarks"))
        # In memory a sync costs nothing, and the figures would mean nothing.
        place = os.environ.get("BENCH_DIRECTORY") or ("/var/tmp" if on_memory(tempfile.gettempdir()) else None)
        self.directory = tempfile.mkdtemp(prefix="coterie-bench-", dir=place)
        self.environment = dict(os.environ, HOME=self.directory)
        self.running = []

    @property
    def coterie(self):
        return os.path.join(self.binaries, "coterie")

    def path(self, *parts):
        return os.path.join(self.directory, *parts)

    def compile_c(self, source, *flags):
        program = self.path(os.path.basename(source)[:-2])
        subprocess.run(["cc", "-O2", *flags, "-o", program, source], check=True)
        return program

    def compile_go(self, source):
        program = self.path(os.path.basename(source)[:-3])
        environment = dict(os.environ, GO111MODULE="off", GOPATH="/usr/share/gocode", GOCACHE=self.path("gocache"), GOFLAGS="")
        subprocess.run(["go", "build", "-o", program, source], check=True, env=environment)
        return program

    def start(self, *words, **options):
        """A process that `close` kills if it still runs."""
        child = subprocess.Popen(words, **options)
        self.running.append(Child(self, child))
        return child

    def versions(self):
        def first(*words):
            return subprocess.run(words, capture_output=True, text=True, env=self.environment).stdout.split("\n")[0].strip()
        return {"coterie": first(self.coterie, "version"), "etcd": first("etcd", "--version"), "beanstalkd": first("beanstalkd", "-v")}

    def stop_all(self):
        for thing in list(reversed(self.running)):
            try:
                thing.close()
            except (Failure, OSError, subprocess.SubprocessError) as error:
                note(f"could not stop {thing}: {error}")
        self.running = []

    def close(self):
        self.stop_all()
        shutil.rmtree(self.directory, ignore_errors=True)


class Child:
    def __init__(self, shop, process):
        self.shop, self.process = shop, process

    def close(self):
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()


def etcd_figures(text):
    """From the output of etcd_load.go: per second, and in milliseconds."""
    found = re.search(r"n=(\d+) errs=(\d+) .*rate=(\d+)/s p50=([\d.]+)ms p90=[\d.]+ p99=([\d.]+) p999=([\d.]+) max=([\d.]+)", text)
    if not found:
        raise Failure(f"etcd_load: {text.strip()}")
    n, errors, rate, p50, p99, p999, longest = map(float, found.groups())
    return {"rate": rate, "p50": p50, "p99": p99, "p999": p999, "max": longest, "done": int(n), "failed": int(errors)}


def on_memory(directory):
    found = subprocess.run(["stat", "-f", "-c", "%T", directory], capture_output=True, text=True).stdout.strip()
    return found in ("tmpfs", "ramfs")


class Coterie(Cluster):
    """Three nodes, with the methods that Etcd has too. With `hosts`, their queue ports can be reached from the bridge."""

    def __init__(self, shop, name, hosts=False):
        os.mkdir(shop.path(name))
        super().__init__(shop.binaries, hosts=hosts, directory=Path(shop.path(name)))
        for node in self.nodes:
            node.queue_ip = node.ip
        self.shop = shop
        self.__enter__()
        shop.running.append(self)

    def addresses(self, *names):
        """For a load generator: of these nodes, or of all, the leader last: a single connection then goes to a follower."""
        if not names:
            leader = self.leader()
            names = [*self.others(leader), leader]
        return ",".join(self[name].queue for name in names)

    def unplug(self, name):
        """Unlike `cut_off`, this also cuts the host from the clients on the bridge."""
        self.set_port(name, "nomaster")

    def plug_in(self, name):
        self.set_port(name, "master", "bridge")

    def set_port(self, name, *words):
        subprocess.run(["ip", "-n", self.network.switch, "link", "set", f"port-{name}", *words], check=True, timeout=10)

    def pids(self):
        return [node.process.pid for node in self.nodes]

    def start_again(self, name):
        self[name].process.wait(60)
        self[name].start()

    def served_at(self, name, limit=60):
        """When a linearizable read through this node's queue port is first answered."""
        end = time.monotonic() + limit
        while time.monotonic() < end:
            try:
                with socket.create_connection((self[name].ip, self[name].queue_port), timeout=5) as connection:
                    connection.sendall(b"peek 1\r\n")
                    if connection.recv(4096).startswith((b"FOUND", b"NOT_FOUND")):
                        return time.monotonic()
            except OSError:
                pass
            time.sleep(0.002)
        raise RuntimeError(f"{name} served no read in {limit} s")

    def directories(self):
        return {node.name: node.data for node in self.nodes}

    def stop(self):
        self.close()

    def close(self):
        self.shop.running.remove(self)
        self.cleanup.close()
        shutil.rmtree(self.directory)


class Etcd:
    """Three members with etcd's defaults."""

    def __init__(self, shop, name):
        self.shop, self.name = shop, name
        ports = free_ports(6)
        self.clients = [f"127.0.0.1:{p}" for p in ports[:3]]
        self.peers = [f"http://127.0.0.1:{p}" for p in ports[3:]]
        self.endpoints = ",".join(self.clients)
        self.children = [None, None, None]
        shop.running.append(self)
        for i in range(3):
            self.start_again(i)
        end = time.monotonic() + 20
        while self.control("endpoint", "health").returncode:
            if time.monotonic() > end:
                raise RuntimeError("etcd did not become healthy in 20 s")
            time.sleep(0.1)

    def start_again(self, i):
        client = f"http://{self.clients[i]}"
        cluster = ",".join(f"e{j}={self.peers[j]}" for j in range(3))
        self.children[i] = subprocess.Popen(
            ["etcd", "--name", f"e{i}", "--data-dir", self.directories()[f"e{i}"], "--listen-client-urls", client,
             "--advertise-client-urls", client, "--listen-peer-urls", self.peers[i], "--initial-advertise-peer-urls",
             self.peers[i], "--initial-cluster", cluster], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def control(self, *words):
        return subprocess.run(["etcdctl", "--endpoints", self.endpoints, *words], capture_output=True, timeout=20,
                              env=dict(os.environ, ETCDCTL_API="3"))

    def status(self):
        return json.loads(self.control("endpoint", "status", "-w", "json").stdout)

    def leader(self):
        """The client address of the leader."""
        for one in self.status():
            if one["Status"]["leader"] == one["Status"]["header"]["member_id"]:
                return one["Endpoint"]
        raise RuntimeError("etcd has no leader")

    def term(self):
        return max(one["Status"]["raftTerm"] for one in self.status())

    def served_at(self, i, limit=60):
        """When a linearizable read is first answered by this member."""
        host, port = self.clients[i].rsplit(":", 1)
        body = b'{"key":"azAwMDAwMDAx"}'
        request = b"POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
        end = time.monotonic() + limit
        while time.monotonic() < end:
            try:
                with socket.create_connection((host, int(port)), timeout=5) as connection:
                    connection.sendall(request)
                    if connection.recv(4096).startswith(b"HTTP/1.1 200"):
                        return time.monotonic()
            except OSError:
                pass
            time.sleep(0.002)
        raise RuntimeError(f"etcd served no read in {limit} s")

    def directories(self):
        return {f"e{i}": self.shop.path(f"{self.name}-e{i}") for i in range(3)}

    def stop(self):
        for child in self.children:
            child.terminate()
        for child in self.children:
            try:
                child.wait(10)
            except subprocess.TimeoutExpired:
                pass
        self.close()

    def close(self):
        for child in self.children:
            if child and child.poll() is None:
                child.kill()
                child.wait()
        if self in self.shop.running:
            self.shop.running.remove(self)
        for directory in self.directories().values():
            shutil.rmtree(directory, ignore_errors=True)


class Beanstalkd:
    def __init__(self, shop, name):
        self.shop = shop
        self.port = free_ports(1)[0]
        directory = tempfile.mkdtemp(prefix=name, dir=shop.directory)
        shop.running.append(self)
        self.child = subprocess.Popen(["beanstalkd", "-l", "127.0.0.1", "-p", str(self.port), "-b", directory, "-f", "0"])
        end = time.monotonic() + 5
        while time.monotonic() < end:
            try:
                socket.create_connection(("127.0.0.1", self.port)).close()
                break
            except OSError:
                time.sleep(0.02)

    def stop(self):
        self.close()

    def close(self):
        self.child.kill()
        self.child.wait()
        if self in self.shop.running:
            self.shop.running.remove(self)


def memory(pid):
    """MiB: what the process alone holds, and all that is resident."""
    figures = {}
    for line in open(f"/proc/{pid}/status"):
        if line.startswith(("RssAnon", "VmRSS")):
            figures[line.split(":")[0]] = round(int(line.split()[1]) / 1024, 1)
    return figures


def disk(directory):
    """MiB that the files of a directory take on disk."""
    blocks = 0
    for place, _, files in os.walk(directory):
        for name in files:
            try:
                blocks += os.lstat(os.path.join(place, name)).st_blocks
            except FileNotFoundError:
                pass
    return round(blocks * 512 / 1048576, 1)
