"""Injects faults, drawn by a seed, into real hosts while clients put, reserve and delete jobs. Needs root.

The judge trusts nobody but the clients. Each client writes down what it asked and what it was answered; at the end the queue is
emptied, and the records of all clients are held against each other. Nothing comes from a node's log, disk or statistics.

It needs `scripts/install-packages chaos`: strace slows the syncs, and libfaketime steps the clocks. A partition lasts 50 ms to 5 s.
"""

import contextlib
import io
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from datetime import datetime
from pathlib import Path

import host_faults
import hosts
from cluster import REPOSITORY, Cluster, Failure, default_binaries, new_parser, program_directory, until

EPILOG = """\
Kinds of faults:
{kinds}

Each round prints what was done, and the longest time in which no put was acknowledged. At the end: what the clients saw, and
whatever contradicts it.
Exit codes: 0 nothing lost, nothing doubled · 1 a promise was broken, or the cluster did not come back · 2 bad usage.
"""

TUBE = "chaos"
# A reserved job whose client is gone comes back after this many seconds.
TIME_TO_RUN = 8
BATCH = 128
READERS = 32


# --- Clients: one process for each host, in its network, on its queue port


class Connection:
    """Pipelined commands of beanstalkd's protocol. Every failure of the connection is an OSError."""

    def __init__(self, address=("127.0.0.1", 11300)):
        self.socket = socket.create_connection(address, timeout=20)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb", buffering=1 << 16)

    def send(self, text):
        self.socket.sendall(text)

    def line(self):
        line = self.input.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the connection ended")
        return line[:-2].split()

    def body(self, size):
        body = self.input.read(size + 2)
        if len(body) != size + 2:
            raise ConnectionError("the connection ended")
        return body[:-2]

    def close(self):
        with contextlib.suppress(OSError):
            self.input.close()
            self.socket.close()


def write(record, stop, number, rate):
    """Puts jobs with bodies that nobody else puts. Records: P body id begun ended · p body (outcome unknown)."""
    filler = b"." * 100
    count = 0
    connection = None
    while not os.path.exists(stop):
        begun = time.monotonic_ns()
        bodies = [b"%d-%d" % (number, count + place) for place in range(BATCH)]
        count += BATCH
        answered = 0
        try:
            if connection is None:
                connection = Connection()
                connection.send(b"use %s\r\n" % TUBE.encode())
                connection.line()
            connection.send(
                b"".join(b"put 1 0 %d %d\r\n%s%s\r\n" % (TIME_TO_RUN, len(b) + len(filler), b, filler) for b in bodies)
            )
            for body in bodies:
                answer = connection.line()
                if answer[0] == b"INSERTED":
                    record.write(b"P %s %s %d %d\n" % (body, answer[1], begun, time.monotonic_ns()))
                elif answer[0] != b"OUT_OF_MEMORY":
                    record.write(b"X a put was answered with %s\n" % b" ".join(answer))
                answered += 1
            time.sleep(max(0, begun / 1e9 + BATCH / rate - time.monotonic()))
        except OSError:
            for body in bodies[answered:]:
                record.write(b"p %s\n" % body)
            connection = connection and connection.close()
            time.sleep(0.02)
        record.flush()


def read(record, stop):
    """Reserves and deletes, one job after another on each of many connections, because the commands of different connections
    share log entries. Records: R id body begun ended · D id begun ended · d id (outcome unknown)."""
    threads = [threading.Thread(target=take, args=(record, stop)) for _ in range(READERS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def take(record, stop):
    connection = None
    flushed = 0
    while not os.path.exists(stop):
        job = None
        try:
            if connection is None:
                connection = Connection()
                connection.send(b"watch %s\r\nignore default\r\n" % TUBE.encode())
                connection.line()
                connection.line()
            begun = time.monotonic_ns()
            connection.send(b"reserve-with-timeout 1\r\n")
            answer = connection.line()
            if answer[0] != b"RESERVED":
                if answer[0] not in (b"TIMED_OUT", b"DEADLINE_SOON"):
                    record.write(b"X a reserve was answered with %s\n" % b" ".join(answer))
                continue
            body = connection.body(int(answer[2]))
            record.write(b"R %s %s %d %d\n" % (answer[1], body.rstrip(b"."), begun, time.monotonic_ns()))
            job = answer[1]
            begun = time.monotonic_ns()
            connection.send(b"delete %s\r\n" % job)
            answer = connection.line()
            if answer[0] == b"DELETED":
                record.write(b"D %s %d %d\n" % (job, begun, time.monotonic_ns()))
            elif answer[0] != b"NOT_FOUND":
                record.write(b"X a delete was answered with %s\n" % b" ".join(answer))
        except OSError:
            if job is not None:
                record.write(b"d %s\n" % job)
            connection = connection and connection.close()
            time.sleep(0.02)
        if begun - flushed > 200_000_000:
            flushed = begun
            record.flush()


# --- The judge


class Judge:
    """Holds the clients' records against each other."""

    def __init__(self):
        self.wrong = []
        self.puts = {}
        self.unknown_puts = set()
        self.deleted = {}
        self.unknown_deletes = set()
        self.times = []
        self.deliveries = 0

    def add(self, path):
        reserves = []
        with open(path, "rb") as file:
            for line in file:
                if not line.endswith(b"\n"):
                    break
                kind, *words = line.split()
                if kind == b"P":
                    body, job, begun, ended = words
                    if body in self.puts:
                        self.say(f"{body.decode()} was acknowledged twice")
                    self.puts[body] = int(job)
                    self.times.append(int(ended))
                elif kind == b"p":
                    self.unknown_puts.add(words[0])
                elif kind == b"R":
                    reserves.append((int(words[0]), words[1], int(words[2])))
                elif kind == b"D":
                    job = int(words[0])
                    if job in self.deleted:
                        self.say(f"job {job} was deleted twice")
                    self.deleted[job] = int(words[2])
                elif kind == b"d":
                    self.unknown_deletes.add(int(words[0]))
                elif kind == b"X":
                    self.say(line[2:].decode(errors="replace").strip())
        return reserves

    def say(self, text):
        self.wrong.append(text)

    def judge(self, records):
        """`records` are those of an emptied queue: every job has been deleted by somebody."""
        reserves = []
        for path in records:
            reserves += self.add(path)
        self.deliveries = len(reserves)
        owner = {}
        for body, job in self.puts.items():
            if job in owner:
                self.say(f"job {job} is {owner[job].decode()} and {body.decode()}")
            owner[job] = body
        seen = {}
        for job, body, begun in reserves:
            if owner.get(job, body) != body:
                self.say(f"job {job} was put as {owner[job].decode()} and came as {body.decode()}")
            elif job not in owner and body in self.puts:
                self.say(f"{body.decode()} was put as job {self.puts[body]} and came as job {job}")
            elif job not in owner and body not in self.unknown_puts:
                self.say(f"nobody put {body.decode()}, which came as job {job}")
            if seen.setdefault(body, job) != job:
                self.say(f"{body.decode()} came as jobs {seen[body]} and {job}")
            if job in self.deleted and self.deleted[job] < begun:
                self.say(f"job {job} came again after it had been deleted")
        for body, job in self.puts.items():
            if job not in self.deleted and job not in self.unknown_deletes:
                self.say(f"acknowledged job {job} ({body.decode()}) is lost")

    def summary(self):
        return (
            f"{len(self.puts)} jobs acknowledged, {self.deliveries} deliveries, {len(self.deleted)} deleted; "
            f"outcome unknown of {len(self.unknown_puts)} puts and {len(self.unknown_deletes)} deletes"
        )


# --- Faults


def clock_file(directory, name):
    return Path(directory, f"clock-{name}")


class Chaos:
    """One cluster, and everything that can happen to it. Each fault is undone before the next one begins."""

    def __init__(self, cluster, generator):
        self.cluster = cluster
        self.dice = generator
        self.names = cluster.names
        self.leader, self.end, self.start = cluster.leader, cluster.kill, cluster.start

    def span(self, least, most):
        time.sleep(self.dice.uniform(least, most))

    def other(self, *names):
        return self.dice.choice(self.cluster.others(*names))

    def restart(self, names, number):
        self.end(names, number)
        self.span(0, 1.5)
        self.start(names)
        return ", ".join(names)

    def filter(self, names, *rule):
        """Adds a rule of the firewall on each host, and removes it after a while."""
        for verb in ("-I", "-D"):
            for name in names:
                hosts.run(self.cluster.inside(name, "iptables", verb, "INPUT", "-i", "eth0", *rule))
            if verb == "-I":
                self.span(2, 5)

    # The first line of each says what happens.

    def kill_leader(self):
        """the leader's process is killed"""
        return self.restart([self.leader()], signal.SIGKILL)

    def kill_follower(self):
        """another node's process is killed"""
        return self.restart([self.other(self.leader())], signal.SIGKILL)

    def kill_all(self):
        """all processes are killed at once"""
        return self.restart(self.names, signal.SIGKILL)

    def stop_leader(self):
        """the leader is stopped in order (SIGTERM)"""
        return self.restart([self.leader()], signal.SIGTERM)

    def freeze_leader(self):
        """the leader's process is frozen, and goes on later"""
        return self.freeze(self.leader())

    def freeze_follower(self):
        """another node's process is frozen, and goes on later"""
        return self.freeze(self.other(self.leader()))

    def freeze(self, name):
        self.cluster.send(name, signal.SIGSTOP)
        self.span(0.3, 4)
        self.cluster.send(name, signal.SIGCONT)
        return name

    def cut_leader(self):
        """no packet passes between the leader and the others"""
        name = self.leader()
        self.cluster.cut_off(name)
        self.span(1, 5)
        self.cluster.heal()
        return name

    def short_cuts(self):
        """one host is cut off five times, for up to a second each"""
        name = self.dice.choice(self.names)
        for _ in range(5):
            self.cluster.cut_off(name)
            self.span(0.05, 1)
            self.cluster.heal()
            self.span(0.05, 0.5)
        return name

    def cut_one_way(self):
        """what one node says does not reach another"""
        source = self.dice.choice(self.names)
        target = self.other(source)
        self.cluster.cut([(source, target)])
        self.span(1, 5)
        self.cluster.heal()
        return f"{source} to {target}"

    def lose_packets(self):
        """every host loses a tenth of its packets"""
        self.filter(self.names, "-m", "statistic", "--mode", "random", "--probability", "0.1", "-j", "DROP")
        return "all"

    def block_udp(self):
        """one host gets no datagrams, only streams"""
        name = self.dice.choice(self.names)
        self.filter([name], "-p", "udp", "-j", "DROP")
        return name

    def fill_disk(self):
        """one host's disk is full for a while"""
        name = self.dice.choice(self.names)
        path = os.path.join(self.cluster[name].data, "filler")
        with open(path, "wb", buffering=0) as file, contextlib.suppress(OSError):
            while True:
                file.write(bytes(1 << 20))
        self.span(1, 4)
        os.remove(path)
        return name

    def slow_syncs(self, names):
        return host_faults.slow_syncs([self.cluster[name].process.pid for name in names], self.dice.choice([200, 400]))

    def slow_disk(self):
        """each sync of the leader takes 200 or 400 ms"""
        name = self.leader()
        with self.slow_syncs([name]):
            self.span(2, 5)
        return name

    def slow_election(self):
        """the leader is killed, and the others must elect one on such slow disks"""
        name = self.leader()
        others = [other for other in self.names if other != name]
        with self.slow_syncs(others):
            self.end([name], signal.SIGKILL)
            until("a write on slow disks", lambda: self.cluster[others[0]].client.ask("queue", "pause", TUBE, "0s"))
        self.start([name])
        return name

    def step_clock(self, sign):
        """Another host leads meanwhile, so that leaders with different clocks follow each other."""
        name = self.leader()
        seconds = sign * self.dice.choice([30, 3_600, 365 * 86_400])
        host_faults.set_clock(clock_file(self.cluster.directory, name), seconds)
        self.span(1.5, 3)
        for successor in (self.other(name), name):
            until(f"{successor} leads", lambda: self.cluster[name].client.ask("transfer", successor))
            self.span(0.5, 1.5)
        events = self.cluster[name].client.run("--json", "events")
        error = datetime.fromisoformat(json.loads(events.splitlines()[-1])["time"]).timestamp() - time.time()
        if abs(error - seconds) > 20:
            raise Failure(f"the clock of {name} is off by {error:.0f} s, not {seconds} s (use a dynamically linked coterie)")
        host_faults.set_clock(clock_file(self.cluster.directory, name), 0)
        self.span(1, 2)
        return f"{name}, {seconds:+d} s"

    def clock_ahead(self):
        """the leader's wall clock steps ahead by up to a year, and is corrected"""
        return self.step_clock(1)

    def clock_behind(self):
        """the leader's wall clock steps back by up to a year, and is corrected"""
        return self.step_clock(-1)

    def damage_journal(self):
        """a node is killed, and 4 KiB of its journal become garbage"""
        name = self.dice.choice(self.names)
        self.end([name], signal.SIGKILL)
        folder = os.path.join(self.cluster[name].data, "journal")
        segments = sorted(file for file in os.listdir(folder) if file.startswith("segment-"))
        path = os.path.join(folder, self.dice.choice(segments))
        with open(path, "r+b") as file:
            offset = self.dice.randrange(4096, max(4097, os.path.getsize(path) // 8))
            file.seek(offset)
            file.write(self.dice.randbytes(4096))
        self.start([name])
        return f"{name}, {os.path.basename(path)} at {offset}"


KINDS = {
    name.replace("_", "-"): getattr(Chaos, name)
    for name in (
        "kill_leader kill_follower kill_all stop_leader freeze_leader freeze_follower cut_leader cut_one_way lose_packets "
        "block_udp fill_disk damage_journal short_cuts slow_disk slow_election clock_ahead clock_behind"
    ).split()
}


# --- One run


class Clients:
    """A writer and a reader on each host."""

    def __init__(self, cluster, directory, rate):
        self.directory = directory
        self.records = []
        self.running = {}
        for place, name in enumerate(cluster.names):
            for kind in ("write", "read"):
                record = os.path.join(directory, f"{kind}-{name}")
                words = [str(REPOSITORY / "scripts/check"), "chaos", "--client", kind, record, str(place), str(rate)]
                words.append(self.stop_file(kind))
                log = open(record + ".log", "wb")
                with log:
                    child = subprocess.Popen(cluster.inside(name, *words), stdout=log, stderr=log)
                self.running[record] = child
                self.records.append(record)

    def stop_file(self, kind):
        return os.path.join(self.directory, f"stop-{kind}")

    def sizes(self):
        return {path: os.path.getsize(path) if os.path.exists(path) else 0 for path in self.records}

    def await_progress(self, kinds, seconds=60):
        """Until each client of these kinds has been answered again."""
        before = self.sizes()
        deadline = time.monotonic() + seconds
        while True:
            now = self.sizes()
            waiting = [p for p in self.records if os.path.basename(p).split("-")[0] in kinds and now[p] == before[p]]
            if not waiting:
                return
            for path in waiting:
                if self.running[path].poll() is not None:
                    raise Failure(f"a client has ended: see {path}.log")
            if time.monotonic() > deadline:
                raise Failure(f"{', '.join(map(os.path.basename, waiting))}: no answer for {seconds} s")
            time.sleep(0.02)

    def stop(self, kind):
        open(self.stop_file(kind), "w").close()
        for path, child in self.running.items():
            if os.path.basename(path).startswith(kind):
                child.wait(timeout=60)

    def kill(self):
        for child in self.running.values():
            if child.poll() is None:
                child.kill()
                child.wait()

    def acknowledged(self):
        """Acknowledged puts so far, by the length of the records: enough to know when to stop."""
        return sum(size for path, size in self.sizes().items() if "write-" in path) // 55


def await_empty(cluster, seconds=300):
    """Until every node says that no job is left, ready or reserved."""
    deadline = time.monotonic() + seconds
    while True:
        left = []
        for node in cluster.nodes:
            document = node.client.ask("queue", "list") or {"tubes": [{"name": TUBE, "ready": 1}]}
            tubes = [tube for tube in document["tubes"] if tube["name"] == TUBE]
            left.append(sum(tube.get(state, 0) for tube in tubes for state in ("ready", "reserved", "delayed", "buried")))
        if not any(left):
            return
        if time.monotonic() > deadline:
            raise Failure(f"{max(left)} jobs are left after {seconds} s")
        time.sleep(0.2)


def longest_gap(records, begun, ended):
    """The longest time without an acknowledged put between two moments, in seconds. Reads only the ends of the records."""
    times = [begun, ended]
    for path in records:
        if "write-" not in path:
            continue
        with open(path, "rb") as file:
            size = file.seek(0, io.SEEK_END)
            step = 1 << 20
            while True:
                start = max(0, size - step)
                file.seek(start)
                lines = file.read(size - start).split(b"\n")[1 if start else 0 : -1]
                found = [int(line.split()[4]) for line in lines if line.startswith(b"P")]
                if start == 0 or (found and found[0] < begun):
                    break
                step *= 4
        times += [moment for moment in found if begun < moment < ended]
    times.sort()
    return max((b - a for a, b in zip(times, times[1:])), default=0) / 1e9


def judge(directory):
    records = [os.path.join(directory, name) for name in sorted(os.listdir(directory))]
    records = [path for path in records if os.path.basename(path).startswith(("write-", "read-")) and path[-4:] != ".log"]
    if not records:
        raise Failure(f"there are no records in {directory}", 2)
    found = Judge()
    found.judge(records)
    print(found.summary())
    for text in found.wrong[:20]:
        print(f"WRONG: {text}")
    print(f"{len(found.wrong)} promises broken" if found.wrong else "nothing lost, nothing doubled")
    return 1 if found.wrong else 0


def run(options):
    seed = options.seed if options.seed is not None else random.SystemRandom().randrange(1 << 32)
    dice = random.Random(seed)
    programs = program_directory(options.binaries)
    directory = tempfile.mkdtemp(prefix="coterie-chaos-", dir="/var/tmp")
    print(f"seed {seed}: {options.hosts} hosts, {options.rounds} faults", flush=True)
    kept = options.keep
    gaps = defaultdict(list)
    try:
        cluster = Cluster(programs, options.hosts, hosts=True, tmpfs=options.disk, directory=Path(directory))
        for node in cluster.nodes if any(kind.startswith("clock-") for kind in options.only) else ():
            node.environment = host_faults.clock_environment(clock_file(directory, node.name))
        with cluster, contextlib.ExitStack() as stack:
            chaos = Chaos(cluster, dice)
            clients = Clients(cluster, directory, options.rate)
            stack.callback(clients.kill)
            clients.await_progress(("write", "read"))
            kinds = []
            for number in range(1, options.rounds + 1):
                if not kinds:
                    kinds = list(options.only)
                    dice.shuffle(kinds)
                kind = kinds.pop()
                begun = time.monotonic_ns()
                where = KINDS[kind](chaos)
                cluster.await_agreement()
                clients.await_progress(("write",))
                gap = longest_gap(clients.records, begun, time.monotonic_ns())
                gaps[kind].append(gap)
                print(f"{number:4} {kind:16} {where:28} longest gap {gap:6.3f} s", flush=True)
            while clients.acknowledged() < options.jobs:
                clients.await_progress(("write",))
            clients.stop("write")
            await_empty(cluster)
            clients.stop("read")
        for kind, all_gaps in sorted(gaps.items()):
            print(f"{kind:16} {len(all_gaps):3} times, longest gap {max(all_gaps):6.3f} s: {KINDS[kind].__doc__}")
        code = judge(directory)
        kept = kept or code != 0
        return code
    except BaseException:
        kept = True
        raise
    finally:
        if kept:
            print(f"records and logs: {directory} (again: scripts/check chaos --seed {seed})", file=sys.stderr)
        else:
            shutil.rmtree(directory, ignore_errors=True)


def parse():
    kinds = "\n".join(f"  {name:16} {act.__doc__}" for name, act in KINDS.items())
    # --judge needs no programs.
    parser = new_parser(__doc__, binaries=False, epilog=EPILOG.format(kinds=kinds))
    parser.add_argument("--binaries", default=default_binaries(), metavar="DIR", help="default: $COTERIE_BINARIES, or .build/release")
    parser.add_argument("--rounds", type=int, default=len(KINDS), metavar="N", help="faults, one after another (default: each kind once)")
    parser.add_argument("--jobs", type=int, default=0, metavar="N", help="go on without faults until this many jobs were acknowledged")
    parser.add_argument("--seed", type=int, metavar="N", help="draw kinds, hosts and times again as an earlier run did")
    parser.add_argument("--only", default=",".join(KINDS), metavar="KIND,…")
    parser.add_argument("--hosts", type=int, default=3, metavar="N", help="3 to 9 (default 3)")
    parser.add_argument("--disk", default="1g", metavar="SIZE", help="of each host (default 1g)")
    parser.add_argument("--rate", type=int, default=3_000, metavar="N", help="puts a second on each host (default 3000)")
    parser.add_argument("--keep", action="store_true", help="leave records and logs where the last line says")
    parser.add_argument("--judge", metavar="DIR", help="only judge the records of an earlier run again")
    options = parser.parse_args()
    options.only = [kind for kind in options.only.split(",") if kind]
    unknown = [kind for kind in options.only if kind not in KINDS]
    if unknown or not options.only:
        parser.error(f"--only {','.join(unknown)}: there is no such fault")
    if not 3 <= options.hosts <= 9 or options.rounds < 0 or options.jobs < 0 or options.rate < 1:
        parser.error("a number is out of range")
    return options


def main():
    words = sys.argv[1:]
    if words[:1] == ["--client"]:
        _, kind, path, number, rate, stop = words
        with open(path, "ab") as record:
            write(record, stop, int(number), int(rate)) if kind == "write" else read(record, stop)
        return 0
    options = parse()
    return judge(options.judge) if options.judge else run(options)
