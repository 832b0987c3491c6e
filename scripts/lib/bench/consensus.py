"""What consensus costs, beside etcd: three nodes each on loopback, durable, with their defaults, in turn in one run. Progress and
a table on stderr, one JSON object on stdout. Exit 1 if something broke. The load generators of etcd
are compiled from $COTERIE_PEERS (default Benchmarks).

Gaps are the longest time without an acknowledgement to any of nine writers, three on each node, each with 2 ms of pause
between its commands, as etcd_failover.go has them. Its writers give up after 100 ms; ours wait by default, for a node keeps
a command until the next leader has answered it.

What is compared. A put is one job of 256 bytes through a node's queue port (the beanstalkd protocol, plain TCP), with
etcd one key of 256 bytes of 10 000 (gRPC, plain TCP): each is on the disks of a majority before its answer. A read is a
`peek` (ReadIndex) with Coterie, a linearizable get with etcd. N clients are N commands in flight: over one connection each
up to 16, over 64 connections from 128 on for both, as a program with one client library would; Coterie is also measured
with N connections. Commands in flight on one connection are served in order with Coterie, and pipelined puts share a log
entry; etcd serves them side by side. "any" spreads the connections over the three nodes (a single one: etcd's
client takes them in turn, Coterie's stays with a follower), "leader" sends all to the leader.
Each load of puts gets a fresh cluster, so that none carries the jobs or the history of another.
"""
import functools
import json
import os
import platform
import re
import signal
import statistics
import subprocess
import sys
import time
import traceback

from bench.consensus_goals import judge
from bench.options import parse_with_previous
from bench.peers import Coterie, Etcd, Workshop, disk, etcd_figures, memory
from bench.report import report
from bench.rows import rows_of
from cluster import REPOSITORY, Failure, default_binaries, install_packages, new_parser, note, program_directory

CLIENTS = (1, 16, 128, 1024)


def etcd_connections(clients):
    return min(clients, 64)


class RowTimeout(Exception):
    pass


class Bench:
    def __init__(self, shop, options):
        self.shop, self.options = shop, options
        self.load = shop.compile_c(os.path.join(REPOSITORY, "Benchmarks/queueload.c"), "-Wall")
        self.serial = 0
        self.systems = ("coterie",) if options.no_etcd else ("coterie", "etcd")

    @functools.cached_property
    def etcd_load(self):
        return self.shop.compile_go(os.path.join(self.shop.peers, "etcd/etcd_load.go"))

    @functools.cached_property
    def etcd_failover(self):
        return self.shop.compile_go(os.path.join(self.shop.peers, "etcd/etcd_failover.go"))

    def measure(self, row, programs):
        self.shop.binaries = programs
        signal.alarm(int(ROWS[row] + (120 * self.options.minutes if row == "overload" else 0)))
        try:
            result = getattr(self, row)()
        except Exception as error:
            traceback.print_exc()
            raise Failure(f"{type(error).__name__}: {error}") from error
        finally:
            signal.alarm(0)
            self.shop.stop_all()
        return [*rows_of(result), *judge({row: result})]

    # Loads: each gives {"rate", "p50", "p99", "p999"}, per second and in milliseconds.

    def queue_load(self, mode, addresses, connections, depth=1, count=0, size=256, seconds=None):
        seconds = seconds or self.options.seconds
        words = [self.load, mode, "-a", addresses, "-c", str(connections), "-d", str(depth), "-s", str(size)]
        words += ["-n", str(count), "-t", "600"] if count else ["-t", str(seconds)]
        done = subprocess.run(words, capture_output=True, text=True, timeout=660 if count else seconds + 40)
        if done.returncode:
            raise RuntimeError(f"queueload {mode} {connections}x{depth}: {done.stderr.strip()}")
        return json.loads(done.stdout)

    def etcd_run(self, op, endpoints, clients, connections=None, count=0, size=256, seconds=None):
        seconds = seconds or self.options.seconds
        words = [self.etcd_load, "-eps", endpoints, "-op", op, "-clients", str(clients), "-conns",
                 str(connections or etcd_connections(clients)), "-secs", str(seconds), "-val", str(size), "-total", str(count)]
        text = subprocess.run(words, capture_output=True, text=True, timeout=660 if count else seconds + 40).stdout
        return etcd_figures(text)

    def coterie(self):
        self.serial += 1
        return Coterie(self.shop, f"c{self.serial}")

    def etcd(self):
        self.serial += 1
        return Etcd(self.shop, f"e{self.serial}")

    # Rows.

    def puts(self):
        figures = Figures()
        places = ("any",) if self.options.quick else ("any", "leader")

        def ours(name, where, connections, depth):
            cluster = self.coterie()
            addresses = cluster.addresses(*([cluster.leader()] if where == "leader" else []))
            figures.take(f"coterie {where} {name}", self.queue_load("put", addresses, connections, depth))
            cluster.stop()

        def theirs(name, where, clients, connections):
            if self.options.no_etcd:
                return
            etcd = self.etcd()
            endpoints = etcd.leader() if where == "leader" else etcd.endpoints
            figures.take(f"etcd {where} {name}", self.etcd_run("put", endpoints, clients, connections))
            etcd.stop()
        for _ in range(self.options.rounds):
            for clients in CLIENTS:
                shared = etcd_connections(clients)
                for where in places:
                    ours(clients, where, shared, clients // shared)
                    theirs(clients, where, clients, shared)
                if clients > shared:
                    ours(f"{clients}, {clients} connections", "any", clients, 1)
            for where in places:
                ours("16x64", where, 16, 64)
                theirs("16x64", where, 1024, 16)
        return figures.document()

    def reads(self):
        figures = Figures()
        for _ in range(self.options.rounds):
            cluster = self.coterie()
            leader = cluster.leader()
            follower = cluster.others(leader)[0]
            places = (
                ("any", cluster.addresses()), ("leader", cluster.addresses(leader)), ("follower", cluster.addresses(follower)))
            for place, addresses in places[:1] if self.options.quick else places:
                figures.take(f"coterie {place} 1", self.queue_load("peek", addresses, 1))
                figures.take(f"coterie {place} 128", self.queue_load("peek", addresses, 64, 2))
            figures.take("coterie any 128, 128 connections", self.queue_load("peek", cluster.addresses(), 128))
            cluster.stop()
            if self.options.no_etcd:
                continue
            etcd = self.etcd()
            for place, endpoints in (("any", etcd.endpoints), ("leader", etcd.leader()))[:1 if self.options.quick else 2]:
                for clients in (1, 128):
                    figures.take(f"etcd {place} {clients}", self.etcd_run("get", endpoints, clients))
            etcd.stop()
        return figures.document()

    def kill(self):
        cluster = self.coterie()
        gaps = []
        for trial in range(self.options.trials):
            leader = cluster.leader()
            pid = cluster[leader].process.pid
            # Writers of its own for each trial, so that every node has three when the leader dies.
            with Watch(self, cluster, deadline=self.options.deadline) as watch:
                at = time.monotonic_ns()
                os.kill(pid, signal.SIGKILL)
                gaps.append(watch.gap_after(at, 1.0))
            note(f"  kill {trial + 1}: {leader}, gap {gaps[-1]:.1f} ms")
            cluster.start_again(leader)
            cluster.served_at(leader)
            time.sleep(0.7)
        cluster.stop()
        return {"coterie": spread(gaps), "etcd": self.etcd_gaps("kill", 6)}

    def freeze(self):
        """The leader's process gets SIGSTOP for 1.5 s: its connections stay, and say nothing."""
        cluster = self.coterie()
        gaps = []
        for trial in range(max(2, self.options.trials // 4)):
            leader = cluster.leader()
            pid = cluster[leader].process.pid
            with Watch(self, cluster, deadline=self.options.deadline) as watch:
                at = time.monotonic_ns()
                os.kill(pid, signal.SIGSTOP)
                try:
                    gaps.append(watch.gap_after(at, 1.5))
                finally:
                    os.kill(pid, signal.SIGCONT)
            note(f"  stop {trial + 1}: {leader}, gap {gaps[-1]:.1f} ms")
            cluster.served_at(leader)
            time.sleep(0.7)
        cluster.stop()
        return {"coterie": spread(gaps), "etcd": self.etcd_gaps("stop", 3)}

    def cut(self):
        """The leader's cable is pulled for 1.5 s, between namespaces: nothing arrives, and nothing says so."""
        if os.geteuid() != 0:
            note("  not measured: network namespaces need root")
            return {}
        self.serial += 1
        cluster = Coterie(self.shop, f"h{self.serial}", hosts=True)
        gaps = []
        for trial in range(max(2, self.options.trials // 4)):
            leader = cluster.leader()
            with Watch(self, cluster, deadline=self.options.deadline, before=cluster.inside("switch")) as watch:
                at = time.monotonic_ns()
                cluster.unplug(leader)
                try:
                    gaps.append(watch.gap_after(at, 1.5))
                finally:
                    cluster.plug_in(leader)
            note(f"  cut {trial + 1}: {leader}, gap {gaps[-1]:.1f} ms")
            cluster.await_agreement()
            time.sleep(0.7)
        cluster.stop()
        return {"coterie": spread(gaps)}

    def etcd_gaps(self, what, trials):
        """etcd_failover.go: nine writers and 2 ms of pause, as ours; a deadline of 100 ms."""
        if self.options.no_etcd:
            return {}
        trials = 1 if self.options.quick else trials
        self.serial += 1
        directory = self.shop.path(f"e{self.serial}")
        child = self.shop.start(self.etcd_failover, "-trials", str(trials), "-sig", what, "-dir", directory, text=True,
                                stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, start_new_session=True)
        try:
            text, _ = child.communicate(timeout=20 + 8 * trials)
        except BaseException:
            # Its servers are children of its own.
            os.killpg(child.pid, signal.SIGKILL)
            raise
        gaps = [float(g) for g in re.findall(r"gap=(\d+)ms", text)]
        note(f"  etcd, {what}: {gaps}")
        return spread(gaps)

    def handover(self):
        cluster = self.coterie()
        result = {}
        stops = max(2, self.options.trials // 5)
        for what, trials in (("transfer", self.options.trials), ("sigterm", stops), ("sigterm_follower", stops)):
            gaps, failed = [], 0
            for _ in range(trials):
                # New writers each time, three on each node: those of a node that stops go to another one for good.
                with Watch(self, cluster, pause=1, deadline=2000, threshold=1.5) as watch:
                    leader = cluster.leader()
                    victim = next(n for n in cluster.names if (n == leader) == (what == "sigterm"))
                    time.sleep(0.2)
                    at = time.monotonic_ns()
                    if what == "transfer":
                        cluster.client().run("transfer")
                        gaps.append(watch.gap_after(at, 0.4))
                    else:
                        cluster.send(victim, signal.SIGTERM)
                        gaps.append(watch.gap_after(at, 1.0))
                        cluster[victim].process.wait(20)
                    failed += watch.failed()
                if what != "transfer":
                    cluster.start_again(victim)
                    cluster.served_at(victim)
                    time.sleep(0.7)
            result[what] = {**spread(gaps), "failed_commands": failed}
            note(f"  {what}: {result[what]}")
        cluster.stop()
        return {"coterie": result}

    def overload(self):
        """Three busy loops of nice 0 for each core, beside one client that puts."""
        seconds, result = 60 * self.options.minutes, {}
        for system in self.systems:
            cluster = self.coterie() if system == "coterie" else self.etcd()
            term = (lambda: cluster.nodes[0].client.json("status")["term"]) if system == "coterie" else cluster.term
            before = term()
            burners = [self.shop.start("sh", "-c", "while :; do :; done") for _ in range(3 * (os.cpu_count() or 1))]
            try:
                if system == "coterie":
                    figures = self.queue_load("put", cluster.addresses(), 1, seconds=seconds)
                else:
                    figures = self.etcd_run("put", cluster.endpoints, 1, seconds=seconds)
            finally:
                for burner in burners:
                    burner.kill()
                    burner.wait()
            result[system] = {"minutes": self.options.minutes, "term_changes": term() - before, **short(figures)}
            note(f"  {system}: {result[system]}")
            cluster.stop()
        return result

    def memory(self):
        result = {}
        for system in self.systems:
            cluster = self.coterie() if system == "coterie" else self.etcd()
            time.sleep(1 if self.options.quick else 2)

            def pids():
                return cluster.pids() if system == "coterie" else [c.pid for c in cluster.children]
            idle = [memory(pid) for pid in pids()]
            if system == "coterie":
                self.queue_load("put", cluster.addresses(), 128, count=100_000)
            else:
                self.etcd_run("put", cluster.endpoints, 128, count=100_000)
            time.sleep(1 if self.options.quick else 3)
            full = [memory(pid) for pid in pids()]
            result[system] = {"idle_MiB": idle, "after_100k_MiB": full, "disk_MiB": [disk(d) for d in cluster.directories().values()]}
            note(f"  {system}: {result[system]}")
            cluster.stop()
        return result

    def restart(self):
        result = {}
        for count in (100_000, 1_000_000) if self.options.million else (100_000,):
            for system in self.systems:
                cluster = self.coterie() if system == "coterie" else self.etcd()
                if system == "coterie":
                    self.queue_load("put", cluster.addresses(), 128, count=count, size=64)
                    nodes, leader = cluster.names, cluster.leader()
                    one = next(n for n in nodes if n != leader)
                    pid = lambda name: cluster[name].process.pid
                else:
                    self.etcd_run("put", cluster.endpoints, 128, count=count, size=64)
                    nodes, leader = [0, 1, 2], cluster.clients.index(cluster.leader())
                    one = (leader + 1) % 3
                    pid = lambda i: cluster.children[i].pid
                time.sleep(1)
                times = {}
                for what, which in (("one follower", [one]), ("all three", nodes)):
                    taken = []
                    for _ in range(1 if self.options.quick else 3):
                        for n in which:
                            os.kill(pid(n), signal.SIGKILL)
                        time.sleep(0.5)
                        begun = time.monotonic()
                        for n in which:
                            cluster.start_again(n)
                        taken.append(round(1000 * (cluster.served_at(which[0]) - begun), 1))
                        time.sleep(1)
                    times[what] = taken
                note(f"  {system}, {count} writes: {times}")
                result[f"{system} {count}"] = {"milliseconds": times, "after_MiB": memory(pid(one))}
                cluster.stop()
        return result


class Watch:
    """queueload watch: nine writers, three on each node, that retry; and the gaps between their acknowledgements."""

    def __init__(self, bench, cluster, deadline, pause=2, threshold=3, before=()):
        self.lines = open(bench.shop.path("watch.out"), "w+b")
        self.words = [*before, bench.load, "watch", "-a", cluster.addresses(), "-c", "9", "-p", str(pause),
                      "-w", str(deadline), "-g", str(threshold)]
        self.threshold, self.shop = threshold, bench.shop

    def __enter__(self):
        self.child = self.shop.start(*self.words, stdin=subprocess.PIPE, stdout=self.lines)
        time.sleep(0.5)
        return self

    def __exit__(self, *_):
        self.child.stdin.close()
        try:
            self.child.wait(5)
        except subprocess.TimeoutExpired:
            self.child.kill()
        self.lines.close()

    def read(self):
        if self.child.poll() is not None:
            raise RuntimeError("the writers ended")
        return open(self.lines.name, encoding="ascii").read().split("\n")[:-1]

    def failed(self):
        return sum(line.startswith("fail ") for line in self.read())

    def gap_after(self, at, seconds):
        """The longest time without an acknowledgement that ended after `at` and began within `seconds` of it, in milliseconds.
        Gaps under the threshold are not told: they count as it."""
        until = at + int(seconds * 1e9)
        time.sleep(max(0.0, (until - time.monotonic_ns()) / 1e9))
        end = time.monotonic() + 20
        while time.monotonic() < end:
            lines = [line.split() for line in self.read()]
            # An acknowledgement after the window: every gap that counts has ended.
            if any(line[0] in ("at", "gap") and int(line[-1]) > until for line in lines):
                gaps = [(int(line[1]), int(line[2])) for line in lines if line[0] == "gap"]
                longest = max((to - begun for begun, to in gaps if to > at and begun < until), default=0)
                return round(max(longest / 1e6, self.threshold), 2)
            time.sleep(0.02)
        raise RuntimeError("no write was acknowledged for 20 s")


def spread(gaps):
    ordered = sorted(gaps)

    def at(share):
        return ordered[min(len(ordered) - 1, int(share * len(ordered)))]
    return {"gap ms": gaps, "min": ordered[0], "p90": at(0.9), "p99": at(0.99), "max": ordered[-1]}


def short(figures):
    return {key: figures[key] for key in ("rate", "p50", "p99", "p999", "max") if key in figures}


class Figures:
    """Runs of several systems under names "SYSTEM PLACE CLIENTS"."""

    def __init__(self):
        self.runs = {}

    def take(self, name, figures):
        self.runs.setdefault(name, []).append(short(figures))
        note(f"  {name}: {figures['rate']:.0f}/s, p50 {figures['p50']:.2f}, p99 {figures['p99']:.2f} ms")

    def document(self):
        medians = {name: {key: round(statistics.median(r[key] for r in runs), 3) for key in runs[0]} for name, runs in self.runs.items()}
        ratios = {}
        for name, figures in medians.items():
            if not name.startswith("coterie "):
                continue
            place, clients = re.match(r"coterie (\S+) ([^,]+)", name).groups()
            for peer in (f"etcd {place} {clients}", f"etcd any {clients}"):
                if peer in medians and not (peer.startswith("etcd any") and place == "any" and peer in ratios.get(name, {})):
                    ratios.setdefault(name, {})[peer] = {
                        "rate": round(figures["rate"] / medians[peer]["rate"], 3), "p50": round(figures["p50"] / medians[peer]["p50"], 3)}
        return {**self.runs, "ratios": ratios}


# Seconds that a row may take before it is given up: generous, for a machine that others use too.
ROWS = {"puts": 900, "reads": 300, "kill": 600, "freeze": 240, "cut": 240, "handover": 360, "overload": 120,
        "memory": 180, "restart": 900}


def main():
    parser = new_parser(__doc__, binaries=False)
    parser.add_argument("--binaries", default=default_binaries(), metavar="DIR", help="default: $COTERIE_BINARIES, or .build/release")
    parser.add_argument("--build", action="store_true", help="build the release programs first")
    parser.add_argument("--rows", default=",".join(ROWS), metavar="LIST", help="default: %(default)s")
    parser.add_argument("--quick", action="store_true", help="one short round of each")
    parser.add_argument("--seconds", type=float, help="of each load (default 3)")
    parser.add_argument("--rounds", type=int, help="of A B A B (default 2)")
    parser.add_argument("--trials", type=int, help="kills of the leader (default 50)")
    parser.add_argument("--minutes", type=float, help="of overload, for each system (default 0.5)")
    parser.add_argument("--deadline", type=float, default=2000, metavar="MS",
                        help="after which a writer of kill, freeze and cut gives a command up and goes to another node (default 2000)")
    parser.add_argument("--million", action="store_true", help="also restart after a million writes")
    parser.add_argument("--no-etcd", action="store_true", help="leave etcd out, and with it the goals that compare with etcd")
    options = parse_with_previous(parser)
    for name, usual, quick in (("seconds", 3, 1), ("rounds", 2, 1), ("trials", 50, 5), ("minutes", 0.5, 0.05)):
        if getattr(options, name) is None:
            setattr(options, name, quick if options.quick else usual)
    wanted = options.rows.split(",")
    for row in wanted:
        if row not in ROWS:
            parser.error(f"--rows {row}: known are {','.join(ROWS)}")
    install_packages("bench")
    if options.build:
        subprocess.run([REPOSITORY / "scripts/build-release"], stdout=sys.stderr, check=True)

    def ended(number, _):
        raise RowTimeout() if number == signal.SIGALRM else SystemExit(128 + number)
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGALRM):
        signal.signal(number, ended)
    programs = program_directory(options.binaries)
    shop = Workshop(programs)
    try:
        bench = Bench(shop, options)
        return report({row: functools.partial(bench.measure, row) for row in wanted}, programs, options.previous,
                      machine=platform.machine(), kernel=platform.release(), versions=shop.versions(),
                      settings={name: getattr(options, name) for name in ("seconds", "rounds", "trials", "minutes", "deadline")})
    finally:
        shop.close()
