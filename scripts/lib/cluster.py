"""Clusters of real agents for tests, benchmarks, checks and release fixtures, with the programs of any release.

    with Cluster(programs) as cluster:
        cluster.client().run("queue", "put", "mail", stdin="hello")

A cluster first moves the script into a network namespace with only loopback, so download what you need before you start one.
"""

import argparse
import contextlib
import ctypes
import fcntl
import functools
import json
import os
import pwd
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Self, TypeVar

import hosts
from hosts import Failure as Failure

REPOSITORY = Path(__file__).resolve().parents[2]
RELEASES = REPOSITORY / "testdata/releases"
TIMEOUT = 120
#: The address of the bridge between hosts. Partitions do not affect it.
BRIDGE_IP = hosts.NETWORK + "254"
CLONE_NEWNS, CLONE_NEWUTS, CLONE_NEWUSER, CLONE_NEWNET = 0x20000, 0x4000000, 0x10000000, 0x40000000
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
T = TypeVar("T")


def note(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def interrupt_on_termination() -> None:
    """Makes SIGTERM and SIGHUP act as Ctrl-C does, so that clusters are stopped. Under nohup, SIGHUP stays ignored."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signal.signal(signal.SIGHUP, signal.default_int_handler)


@contextlib.contextmanager
def deferred_interrupt() -> Iterator[set[int]]:
    """An interrupt is added to the set, and raised after the block, so that the block can first stop what it has started."""
    # Not an Event: its lock would deadlock a handler that interrupts another.
    interrupts: set[int] = set()
    numbers = [number for number in signal.Signals if signal.getsignal(number) is signal.default_int_handler]
    for number in numbers:
        signal.signal(number, lambda received, _: interrupts.add(received))
    try:
        yield interrupts
    finally:
        for number in numbers:
            signal.signal(number, signal.default_int_handler)
    if interrupts:
        raise KeyboardInterrupt


def run_script(main: Callable[[], int | None]) -> int:
    """Returns the exit code of a script."""
    interrupt_on_termination()
    try:
        return main() or 0
    except (Failure, subprocess.SubprocessError) as error:
        note(f"FAILED: {error}")
        return int(error.code) if isinstance(error, Failure) else 1
    except KeyboardInterrupt:
        note("interrupted")
        return 130


def require_root() -> None:
    if os.geteuid() != 0:
        raise Failure("this script needs root")


def install_packages(group: str) -> None:
    subprocess.run([REPOSITORY / "scripts/install-packages", group], stdout=sys.stderr, check=True, timeout=1800)


def program_directory(text: str) -> Path:
    """The argparse type of a directory with the programs of one build."""
    path = Path(text).resolve()
    for name in ("coterie", "coterie-init"):
        if not os.access(path / name, os.X_OK):
            sys.exit(f"{path} has no program {name}: run scripts/build-release, or name the directory of another build")
    return path


def default_binaries() -> str:
    return os.environ.get("COTERIE_BINARIES", str(REPOSITORY / ".build/release"))


def new_parser(description: str | None, *, binaries: bool = True, epilog: str | None = None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=sys.argv[0], description=description, epilog=epilog, allow_abbrev=False,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    if binaries:
        parser.add_argument("--binaries", type=program_directory, metavar="DIR", default=default_binaries(),
                            help="the programs (default: $COTERIE_BINARIES, or .build/release)")
    return parser


def unshare(flags: int) -> None:
    if threading.active_count() > 1:
        raise Failure("new namespaces hold for one thread only: call isolate() before starting threads")
    if ctypes.CDLL(None, use_errno=True).unshare(flags) != 0:
        raise Failure(f"cannot create namespaces: {os.strerror(ctypes.get_errno())} (run this script as root)")


@functools.cache
def isolate() -> None:
    """Moves this process into a network with only loopback. Fixed ports are free there, and nothing reaches other hosts."""
    user, group = os.geteuid(), os.getegid()
    unshare(CLONE_NEWNET | CLONE_NEWUTS | (CLONE_NEWUSER if user else 0))
    if user:
        for name, text in (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1")):
            Path("/proc/self", name).write_text(text)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sh22x", b"lo", IFF_UP))
    # Release fixtures must not hold the name of the machine.
    socket.sethostname("example")


@functools.cache
def isolate_mounts() -> None:
    """Later mounts are seen only by this process and its children, and end with them."""
    require_root()
    unshare(CLONE_NEWNS)
    subprocess.run(["mount", "--make-rprivate", "/"], check=True, timeout=TIMEOUT)


def until(what: str, probe: Callable[[], T | None], seconds: float = TIMEOUT) -> T:
    """Polls until `probe` returns a true value, and returns it."""
    deadline = time.monotonic() + seconds
    reason = ""
    while time.monotonic() < deadline:
        try:
            if value := probe():
                return value
        except (Failure, OSError) as error:
            reason = f": {error}"
        time.sleep(0.1)
    raise Failure(f"not within {seconds} s: {what}{reason}")


def stop(process: subprocess.Popen[bytes], number: signal.Signals) -> None:
    process.send_signal(number)
    try:
        process.wait(TIMEOUT)
    except subprocess.TimeoutExpired:
        process.kill()
        raise


@contextlib.contextmanager
def workspace(parent: str = "/var/tmp") -> Iterator[Path]:
    """A temporary directory, by default on a real disk. After a failure, the end of each log in it is printed."""
    with tempfile.TemporaryDirectory(prefix="coterie-", dir=parent) as name:
        directory = Path(name)
        directory.chmod(0o755)
        try:
            yield directory
        except Exception:
            for log in sorted(directory.glob("*.log")):
                note(f"--- {log.name}\n{log.read_text(errors='replace')[-3000:]}")
            raise


def is_ready(pod: Any) -> bool:
    return any(entry["type"] == "Ready" and entry["status"] == "True" for entry in pod["status"]["conditions"])


class Client:
    """The command line of one build. It uses `directory` as its home and ignores the caller's environment."""

    def __init__(self, programs: Path, directory: Path, address: str = "", prefix: Sequence[str] = ()) -> None:
        self.programs = programs
        self.directory = directory
        self.program = [*prefix, str(programs / "coterie")]
        self.environment = {"PATH": f"{programs}:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": str(directory)}
        if address:
            self.environment |= {"COTERIE_ADDRESS": address, "COTERIE_KEY_FILE": str(directory / "cluster.key")}

    def attempt(self, *words: str, stdin: str = "", seconds: float = TIMEOUT) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*self.program, *words], input=stdin, capture_output=True, encoding="utf-8", errors="surrogateescape",
                              env=self.environment, cwd=self.directory, timeout=seconds, check=False)

    def run(self, *words: str, stdin: str = "", code: int = 0, seconds: float = TIMEOUT) -> str:
        done = self.attempt(*words, stdin=stdin, seconds=seconds)
        if done.returncode != code:
            raise Failure(f"{self.programs}/coterie {' '.join(words)} exited with {done.returncode}: {done.stderr}")
        return done.stdout

    def json(self, *words: str, stdin: str = "", code: int = 0) -> Any:
        return json.loads(self.run("--json", *words, stdin=stdin, code=code))

    def ask(self, *words: str) -> Any:
        """The command's document, or None if it fails or takes two seconds, as it may during a fault."""
        done = self.attempt("--json", "--timeout", "2s", *words)
        return json.loads(done.stdout) if done.returncode == 0 else None

    def start(self, name: str, *words: str, stdin: int = subprocess.DEVNULL) -> subprocess.Popen[bytes]:
        """Starts a command that writes NAME.out and appends its errors to NAME.log."""
        with open(self.directory / f"{name}.out", "wb") as out, open(self.directory / f"{name}.log", "ab") as log:
            return subprocess.Popen([*self.program, *words], stdin=stdin, stdout=out, stderr=log, env=self.environment,
                                    cwd=self.directory, start_new_session=True)

    @contextlib.contextmanager
    def running(self, name: str, *words: str, stdin: int = subprocess.DEVNULL) -> Iterator[subprocess.Popen[bytes]]:
        process = self.start(name, *words, stdin=stdin)
        try:
            yield process
        finally:
            stop(process, signal.SIGINT)

    def first_document(self, name: str) -> Any:
        """Waits for the first line of NAME.out."""
        path = self.directory / f"{name}.out"
        until(f"{name} prints a line", lambda: "\n" in path.read_text())
        return json.loads(path.read_text().splitlines()[0])


class Node:
    """One agent. Its attributes may be changed until it starts."""

    process: subprocess.Popen[bytes]

    def __init__(self, cluster: "Cluster", number: int) -> None:
        self.cluster = cluster
        self.programs = cluster.programs
        if cluster.has_hosts:
            self.name, self.ip, offset = f"h{number + 1}", f"{hosts.NETWORK}{11 + number}", 0
        else:
            self.name, self.ip, offset = f"n{number}", "127.0.0.1", number
        self.address = f"{self.ip}:{7700 + offset}"
        #: Ports on the node's loopback interface.
        self.queue_port, self.http_port = 11300 + offset, 7800 + offset
        self.queue_ip = "127.0.0.1"
        self.data = cluster.directory / self.name
        self.socket = f"unix:{self.data}/agent.sock"
        self.flags: list[str] = []
        self.environment: dict[str, str] = {}

    @property
    def client(self) -> Client:
        return Client(self.programs, self.cluster.directory, self.socket, self.cluster.as_user)

    @property
    def queue(self) -> str:
        return f"{self.queue_ip}:{self.queue_port}"

    @property
    def is_running(self) -> bool:
        return hasattr(self, "process") and self.process.poll() is None

    def inside(self, *words: str) -> list[str]:
        """The command that runs `words` in this node's network."""
        return self.cluster.inside(self.name, *words) if self.cluster.has_hosts else list(words)

    def start(self) -> None:
        """Does not wait. nsenter and setpriv become the agent, so `process` is the agent itself."""
        launcher = Client(self.programs, self.cluster.directory, prefix=self.inside(*self.cluster.as_user))
        launcher.environment |= self.environment
        http = ["--http", f"127.0.0.1:{self.http_port}"] if self.cluster.has_http else []
        self.process = launcher.start(
            self.name, "agent", "--name", self.name, "--data", str(self.data), "--bind", self.address, "--queue", self.queue,
            "--key", str(self.cluster.key), *http, *self.cluster.flags, *self.flags)

    def await_ready(self) -> None:
        output, log = (self.cluster.directory / f"{self.name}.{kind}" for kind in ("out", "log"))
        until(f"the agent of {self.name} is ready", lambda: '"ready":true' in output.read_text() or not self.is_running)
        if not self.is_running:
            raise Failure(f"the agent of {self.name} exited with {self.process.returncode}: {log.read_text(errors='replace')[-500:]}")


class Cluster:
    """Nodes n0, n1, … on loopback. With `hosts`, nodes h1, h2, … in network namespaces on a bridge, which can be partitioned.

    The `with` block begins when the nodes agree, and ends them and their pods. Their data and logs (NAME.log) are in `directory`, which
    is removed unless the caller has named it. `flags` are added to each agent's. Pods end with their agent, as with a host, unless
    `keep_pods` is set. `tmpfs` is the size of a file system for each node's data. `user` runs the agents and clients.
    """

    def __init__(self, programs: Path, count: int = 3, *flags: str, hosts: bool = False, keep_pods: bool = False, http: bool = False,
                 tmpfs: str | None = None, directory: Path | None = None, user: pwd.struct_passwd | None = None) -> None:
        isolate()
        if tmpfs:
            isolate_mounts()
        self.programs, self.has_hosts, self.has_http, self.tmpfs, self.user = programs, hosts, http, tmpfs, user
        self.flags = [*([] if keep_pods else ["--pods-on-exit", "end"]), *flags]
        self.as_user = ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups"] if user else []
        self.cleanup = contextlib.ExitStack()
        self.directory = directory or self.cleanup.enter_context(workspace())
        self.key = self.directory / "cluster.key"
        #: Nodes may be taken from the list before the start, and added again later.
        self.host_count = count
        self.founders = 5 if count >= 5 else 3 if count >= 3 else 1
        self.nodes = [Node(self, number) for number in range(count)]
        for number, node in enumerate(self.nodes):
            node.flags += ["--expect", str(self.founders)] if number < self.founders else []
            node.flags += [f"--join={other.address}" for other in self.nodes if other is not node]

    def __enter__(self) -> Self:
        # Cleans up if the start fails.
        with self.cleanup as cleanup:
            if self.user:
                os.chown(self.directory, self.user.pw_uid, self.user.pw_gid)
            if self.has_hosts:
                self.network = hosts.create(str(self.directory / "network"), self.host_count)
                cleanup.callback(self.network.remove)
                hosts.run(["ip", "-n", self.network.switch, "addr", "add", f"{BRIDGE_IP}/24", "dev", "bridge"])
            for node in self.nodes if self.tmpfs else ():
                node.data.mkdir()
                hosts.run(["mount", "-t", "tmpfs", "-o", f"size={self.tmpfs},mode=755", "tmpfs", str(node.data)])
                cleanup.callback(hosts.run, ["umount", "--lazy", str(node.data)])
            self.prepare()
            cleanup.callback(self.stop_all)
            Client(self.programs, self.directory, prefix=self.as_user).run("keygen", str(self.key))
            self.start(self.names)
            self.await_agreement()
            self.await_level()
            self.cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *details: Any) -> None:
        self.cleanup.__exit__(*details)

    def prepare(self) -> None:
        """For subclasses: the hosts exist, and no agent runs yet. What is added to `cleanup` here outlasts the agents."""

    def __getitem__(self, name: str) -> Node:
        return {node.name: node for node in self.nodes}[name]

    @property
    def names(self) -> list[str]:
        return [node.name for node in self.nodes]

    def others(self, *names: str) -> list[str]:
        return [name for name in self.names if name not in names]

    def client(self, names: Sequence[str] = ()) -> Client:
        """Uses the first of these nodes that answers; by default, of all. Its Unix sockets work during partitions too."""
        return Client(self.programs, self.directory, ",".join(self[name].socket for name in names or self.names), self.as_user)

    # Agents

    def add(self, *flags: str) -> Node:
        """Starts one more node on loopback, which joins the first."""
        node = Node(self, len(self.nodes))
        node.flags += ["--join", self.nodes[0].address, *flags]
        self.nodes.append(node)
        self.start([node.name])
        return node

    def start(self, names: Sequence[str]) -> None:
        for name in names:
            self[name].start()
        for name in names:
            self[name].await_ready()

    def send(self, name: str, number: signal.Signals) -> None:
        self[name].process.send_signal(number)

    def kill(self, names: Sequence[str], number: signal.Signals = signal.SIGKILL, *, with_pods: bool = False) -> None:
        """Signals these agents at once, and waits until they have exited."""
        for name in names:
            self.send(name, number)
        if with_pods:
            self.kill_pods(names)
        for name in names:
            self[name].process.wait(TIMEOUT)
        # An agent may start one more pod before it dies.
        if with_pods:
            self.kill_pods(names)

    def kill_pods(self, names: Sequence[str]) -> None:
        while processes := [process for name in names for process in hosts.pod_processes(self[name].data)]:
            for process in processes:
                hosts.send(process, signal.SIGKILL)
            if not all(hosts.await_end(process, TIMEOUT) for process in processes):
                raise Failure(f"a pod of {', '.join(names)} survives SIGKILL")

    def stop_all(self) -> None:
        running = [node.process for node in self.nodes if node.is_running]
        for process in running:
            # SIGINT ends the pods too.
            process.send_signal(signal.SIGINT)
            process.send_signal(signal.SIGCONT)
        deadline = time.monotonic() + TIMEOUT
        for process in running:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(max(0, deadline - time.monotonic()))
        stuck = [node.name for node in self.nodes if node.is_running]
        self.kill(stuck)
        self.kill_pods(self.names)
        for group in hosts.pod_groups([node.data for node in self.nodes]):
            with contextlib.suppress(OSError):
                os.rmdir(group)
        if stuck:
            raise Failure(f"the agents of {', '.join(stuck)} ignored SIGINT for {TIMEOUT} s")

    # Agreement

    def leader(self) -> str:
        """The leader's name, according to the first node that knows one."""
        def names() -> Iterator[str]:
            for node in self.nodes:
                if node.is_running and (status := node.client.ask("status")) and status["leader"]:
                    yield status["leader"]["name"]

        return until("a leader", lambda: next((name for name in names() if name in self.names), None))

    def await_agreement(self) -> None:
        """Waits until every node sees all alive, the founders as living voters, and the same leader."""
        def is_whole(view: Any) -> bool:
            voters = len(view["voters"])
            return bool(view["members"]["alive"] == len(self.nodes) and view["quorum"]["alive"] == voters >= self.founders)

        def agree() -> bool:
            views = [node.client.ask("status") for node in self.nodes]
            return all(view and view["leader"] and view["leader"]["id"] == views[0]["leader"]["id"] and is_whole(view) for view in views)

        until("all nodes are alive and agree on a leader", agree)

    def await_level(self) -> int:
        """Waits until the cluster runs the highest feature level that all nodes know."""
        def levels(key: str) -> list[int]:
            return [node.client.json("status")["featureLevel"][key] for node in self.nodes]

        level = min(levels("node"))
        until(f"feature level {level}", lambda: set(levels("cluster")) == {level})
        return level

    # The network between hosts

    def inside(self, name: str, *words: str) -> list[str]:
        """The command that runs `words` in the network of a host, or on the bridge if the name is `switch`."""
        return list(self.network.inside(self.network.namespace(name), list(words)))

    def enter_bridge(self) -> None:
        """Moves the calling thread, and the threads that it starts later, to BRIDGE_IP."""
        self.enter_host("switch")

    def enter_host(self, name: str) -> None:
        """Moves the calling thread, and the threads that it starts later, into the network of a host."""
        with open(f"/run/netns/{self.network.namespace(name)}", "rb") as namespace:
            if ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) != 0:
                raise Failure(f"cannot enter the network namespace {self.network.namespace(name)}")

    def cut(self, pairs: Iterable[tuple[str, str]]) -> None:
        """Drops the packets from the first host of each pair to the second, until `heal`."""
        self.network.cut(list(pairs))

    def cut_off(self, name: str) -> None:
        self.cut(pair for other in self.others(name) for pair in ((name, other), (other, name)))

    def heal(self) -> None:
        self.network.heal(self.names)

    @contextlib.contextmanager
    def unplugged(self, name: str) -> Iterator[None]:
        """Meanwhile, the host has no link. Its processes keep running."""
        self.network.set_link(name, "down")
        try:
            yield
        finally:
            self.network.set_link(name, "up")

    def power_off(self, name: str) -> None:
        """The host loses its link and then all its processes, so that none of its connections is closed. Its files stay as they are."""
        self.network.set_link(name, "down")
        self.kill([name], with_pods=True)
        for process in self.network.processes(name):
            hosts.send(process, signal.SIGKILL)
            if not hosts.await_end(process, TIMEOUT):
                raise Failure(f"a process of {name} survives SIGKILL")

    def power_on(self, name: str) -> None:
        """Boots a host after `power_off`, and waits for its agent."""
        self.network.renew_host(name)
        self.start([name])
