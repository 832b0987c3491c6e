"""Shows on real processes what the manual promises about workloads. Needs root.

Each scene has a cluster of its own. Whether a pod runs is judged by what its program itself writes down,
or by the machine's processes, never by the cluster's word."""

import argparse
import collections
import contextlib
import json
import math
import os
import random
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench import beats
from bench.pod_cluster import PodCluster
from checks import chaos
from cluster import REPOSITORY, Failure, new_parser, note, program_directory, until

PUTS = [str(REPOSITORY / "scripts/bench"), "workloads", "--puts"]
EPILOG = """\
scenes:
  rolling   a Deployment of 6 pods on 3 hosts. The agents are restarted one after another, first with SIGTERM, then with kill -9,
            and then each host is drained. How many pods ran at least, and whether restarts left their processes alone
  single    pods of which there may be one only, on 5 hosts. Two hosts at a time lose their agent: one is frozen, one is cut off.
            Whether any pod ever ran twice at the same time
  many      a large Deployment on 5 hosts: start, change, delete. How long each took, how long a put into a queue took meanwhile,
            and what is left in the end
  start     how long after the begin of `coterie apply` a pod's program runs
  chatty    how long puts take on a host with a pod that prints as fast as it can; beside it, a pod that computes and prints nothing
  idle      the CPU time of an idle agent with 50 pods that have limits. With --baseline, beside an agent of another release

Standard output has a JSON line for each result, standard error the progress and a table.
Exit codes: 0 all held · 1 something did not, or the cluster failed · 2 bad usage.
"""


def percentile(values, share):
    ordered = sorted(values)
    return ordered[max(0, math.ceil(len(ordered) * share) - 1)]


# --- Upgrades


def rolling(cluster, options):
    replicas, promised = 6, 5
    limits = {"maxUnavailable": replicas - promised, "maxSurge": 1}
    deployment = cluster.deployment("web", replicas, beats.pod_template(cluster.records), limits)
    cluster.coterie("apply", "-f", cluster.manifest("web", deployment))
    cluster.await_rollout("web")

    def restart(name, number):
        cluster.kill([name], number)
        cluster.start([name])
        cluster.await_agreement()

    def drain(name):
        cluster.coterie("drain", name)
        until(f"{name} is empty", lambda: all(copy.node != name for copy in beats.living(cluster.copies()).values()))
        cluster.coterie("uncordon", name)

    steps = []
    for step, change in (
        ("SIGTERM", lambda name: restart(name, signal.SIGTERM)),
        ("kill -9", lambda name: restart(name, signal.SIGKILL)),
        ("drain", drain),
    ):
        note(f"{step}: one host after another")
        before, begun = cluster.pod_programs(), time.monotonic()
        for name in cluster.names:
            change(name)
            cluster.await_rollout("web")
        steps.append((step, begun, time.monotonic(), before == cluster.pod_programs()))
    # Until the last signs of life are later than the last step.
    time.sleep(beats.SILENCE)
    copies = cluster.copies()
    for step, begun, ended, same in steps:
        least = beats.fewest(copies, begun, ended)
        row = {"step": step, "seconds": round(ended - begun, 1), "promised": promised, "fewest": least}
        if step != "drain":
            row["sameProcesses"] = same
        yield row | {"held": least >= promised and row.get("sameProcesses", True)}
    there = sorted(beats.living(copies))
    yield {"step": "in the end", "fewest": len(there), "held": there == [f"web-{number}" for number in range(replicas)]}


# --- Pods of which there may be one only


def single(cluster, options):
    seed = options.seed if options.seed is not None else random.SystemRandom().randrange(1 << 32)
    dice = random.Random(seed)
    note(f"seed {seed}")
    template = beats.pod_template(cluster.records)
    version = "coterie.internal/v1alpha1"
    elections = [
        {"apiVersion": version, "kind": "LeaderElection", "metadata": {"name": f"only{number}"}, "spec": {"replicas": 1, "template": template}}
        for number in range(options.elections)
    ]
    cluster.coterie("apply", "-f", cluster.manifest("elections", *elections))

    def all_run():
        return len(beats.living(cluster.copies())) == options.elections

    until("all pods run", all_run, 120)
    replaced = kept = rounds = 0
    while replaced < options.trials:
        rounds += 1
        before = beats.living(cluster.copies())
        known = {copy.path for copy in cluster.copies()}
        failed = disturb(cluster, dice, before)
        until("all pods run again", all_run, 120)
        cluster.await_agreement()
        again = {copy.pod for copy in cluster.copies() if copy.path not in known}
        hit = {copy.pod for copy in before.values() if copy.node in failed}
        replaced += len(hit & again)
        kept += len(hit - again)
        note(f"round {rounds}: {replaced} pods replaced so far")
    copies = cluster.copies()
    twice = beats.overlaps(copies)
    for line in twice[:20]:
        note(f"WRONG: {line}")
    pauses = [after.first - copy.last for copy, after in beats.successions(copies)]
    note(
        f"A trial is a pod that was replaced after its host had been frozen or cut off. {options.elections} pods ran at the same time, and"
        f" {2 * rounds} hosts failed in {rounds} rounds: pods of one host share its failure. {kept} more pods stayed, because their hosts"
        " were back in time."
    )
    yield {
        "trials": replaced,
        "backInTime": kept,
        "rounds": rounds,
        "seed": seed,
        "ranTwice": len(twice),
        "shortestPause": round(min(pauses), 3),
        "medianPause": round(percentile(pauses, 0.5), 3),
        "held": not twice,
    }


def disturb(cluster, dice, running):
    """The two hosts with most pods fail at the same moment, and come back one by one: some before the leases of their pods have ended,
    most after that."""
    load = collections.Counter(copy.node for copy in running.values())
    frozen, cut = dice.sample([name for name, _ in load.most_common(2)], 2)
    begun = time.monotonic()
    cluster.send(frozen, signal.SIGSTOP)
    cluster.cut_off(cut)
    ends = [(dice.uniform(24, 45), lambda: cluster.send(frozen, signal.SIGCONT)), (dice.uniform(24, 45), cluster.heal)]
    for after, end in sorted(ends, key=lambda pair: pair[0]):
        time.sleep(max(0, begun + after - time.monotonic()))
        end()
    return {frozen, cut}


# --- Many pods


def many(cluster, options):
    phases = []

    def phase(name, action):
        begun = time.monotonic()
        action()
        phases.append((name, begun, time.monotonic()))
        note(f"{name}: {phases[-1][2] - begun:.1f} s")

    def roll_out(version):
        # The shell is gone when the file is there: what remains is one small process.
        command = ["/bin/sh", "-c", f": > {beats.PLACE}/{version}-$COTERIE_POD; exec sleep 1000000"]
        # Without a surge: 250 pods are the most on a node.
        limits = {"maxUnavailable": "10%", "maxSurge": 0}
        deployment = cluster.deployment("many", options.pods, beats.pod_template(cluster.records, command), limits)
        cluster.coterie("apply", "-f", cluster.manifest(version, deployment), seconds=120)
        cluster.await_rollout("many", 1800)
        begun = sum(name.startswith(version + "-") for name in os.listdir(cluster.records))
        if (begun, len(cluster.pod_programs())) != (options.pods, options.pods):
            raise Failure(f"{begun} pods of {version} have begun, and {len(cluster.pod_programs())} programs run")

    def delete():
        cluster.coterie("delete", "deployment", "many", seconds=120)
        until("all programs have ended", lambda: not cluster.pod_programs(), 600)

    before = cluster.remains()
    record = os.path.join(cluster.directory, "puts")
    client = subprocess.Popen(cluster.inside("h1", *PUTS, record))
    try:
        phase("nothing", lambda: time.sleep(3))
        phase("start", lambda: roll_out("v1"))
        phase("change", lambda: roll_out("v2"))
        phase("delete", delete)
        if client.poll() is not None:
            raise Failure("the client of the queue has ended")
    finally:
        client.kill()
        client.wait()
    with open(record) as file:
        puts = [tuple(map(int, line.split())) for line in file if line.endswith("\n")]
    for name, begun, ended in phases:
        times = [(answered - asked) / 1e6 for asked, answered in puts if begun <= asked / 1e9 < ended]
        row = {"step": name, "pods": options.pods, "seconds": round(ended - begun, 1), "puts": len(times)}
        yield row | {f"put{name}Milliseconds": round(percentile(times, share), 2) for name, share in (("P50", 0.5), ("P99", 0.99), ("Max", 1))}
    try:
        until("nothing is left", lambda: cluster.remains() == before, 60)
    except Failure:
        note(f"before: {before}")
    yield {"step": "left", **{name: count - before[name] for name, count in cluster.remains().items()}, "held": cluster.remains() == before}


def put(path):
    """One put after another, 50 a second at most, into the queue port of the host. Records when each was asked and answered. A put whose
    connection ends is repeated, and its time goes on."""
    connection = None
    with open(path, "wb", buffering=0) as record:
        while True:
            asked = time.monotonic_ns()
            while True:
                try:
                    if connection is None:
                        connection = chaos.Connection()
                        connection.send(b"use meanwhile\r\n")
                        connection.line()
                    connection.send(b"put 1 0 60 4\r\ntest\r\n")
                    if connection.line()[0] == b"INSERTED":
                        break
                except OSError:
                    connection = connection and connection.close()
                time.sleep(0.01)
            record.write(b"%d %d\n" % (asked, time.monotonic_ns()))
            time.sleep(0.02)


# --- Start


def start(cluster, options):
    door = os.path.join(cluster.records, "door")
    os.mkfifo(door)
    os.chmod(door, 0o666)
    # Open for writing too, so that it does not end with a pod.
    reader = os.open(door, os.O_RDWR)
    times, answers = [], []
    for number in range(options.runs):
        template = beats.pod_template(cluster.records, ["/bin/sh", "-c", f"echo > {beats.PLACE}/door; exec sleep 1000000"])
        template["metadata"]["name"] = f"one{number}"
        path = cluster.manifest("one", {"apiVersion": "v1", "kind": "Pod", **template})
        begun = time.monotonic()
        command = subprocess.Popen(cluster.command("apply", "-f", path), stdout=subprocess.DEVNULL)
        if not select.select([reader], [], [], 60)[0]:
            raise Failure(f"pod one{number} did not run within 60 s")
        times.append(1000 * (time.monotonic() - begun))
        os.read(reader, 100)
        if command.wait(timeout=60) != 0:
            raise Failure(f"apply ended with {command.returncode}")
        cluster.coterie("delete", "pod", f"one{number}")
        until("the pod has ended", lambda: not cluster.pod_programs())
    os.close(reader)
    yield {"runs": len(times), **{name: round(percentile(times, share), 1) for name, share in (("p50Milliseconds", 0.5), ("p99Milliseconds", 0.99))}}


# --- Printing


def chatty(cluster, options):
    """Rounds in turn, so that other work on the machine meets all of them."""
    programs = {"nothing": None, "computes": "while :; do :; done", "prints": "exec yes 'a line of a log, as long as many are'"}
    times = {name: [] for name in programs}
    for number in range(4):
        for name, program in programs.items():
            if program:
                template = beats.pod_template(cluster.records, ["/bin/sh", "-c", program])
                template["metadata"]["name"] = name
                template["spec"]["nodeName"] = "h1"
                cluster.coterie("apply", "--wait", "-f", cluster.manifest(name, {"apiVersion": "v1", "kind": "Pod", **template}))
            record = os.path.join(cluster.directory, f"puts-{name}-{number}")
            client = subprocess.Popen(cluster.inside("h1", *PUTS, record))
            time.sleep(6)
            client.kill()
            client.wait()
            with open(record) as file:
                times[name] += [(b - a) / 1e6 for a, b in (map(int, line.split()) for line in file if line.endswith("\n"))][10:]
            if program:
                cluster.coterie("delete", "pod", name)
                until("the pod has ended", lambda: not cluster.pod_programs())
    quiet = percentile(times["nothing"], 0.5)
    for name, found in times.items():
        row = {"beside": name, "puts": len(found)}
        row |= {f"put{key}Milliseconds": round(percentile(found, share), 2) for key, share in (("P50", 0.5), ("P99", 0.99), ("Max", 1))}
        yield row | {"timesQuiet": round(row["putP50Milliseconds"] / quiet, 2)}


# --- An idle agent

IDLE_PODS = 50
IDLE_GOAL = 1.3


def cpu_seconds(process: int) -> float:
    """The time of all threads, in the scheduler's nanoseconds: clock ticks are too coarse for an idle process."""
    return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{process}/task").glob("*/schedstat")) / 1e9


def idle(cluster: PodCluster, options: argparse.Namespace) -> Iterator[dict[str, object]]:
    with contextlib.ExitStack() as stack:
        # Both agents run at the same time, so that the machine's load affects them alike.
        clusters = [cluster] + ([stack.enter_context(PodCluster(options.baseline, 1))] if options.baseline else [])
        for one in clusters:
            template = beats.pod_template(one.records, ["/bin/sleep", "1000000"])
            template["spec"]["containers"][0]["resources"] = {"limits": {"cpu": "100m", "memory": "32Mi"}, "requests": {"cpu": "1m"}}
            one.coterie("apply", "-f", one.manifest("idle", one.deployment("idle", IDLE_PODS, template, {"maxSurge": 1})))
            one.await_rollout("idle", 300)
        # The work of the last starts is over by then.
        time.sleep(15)
        agents = [one.nodes[0].process.pid for one in clusters]
        before = [cpu_seconds(agent) for agent in agents]
        time.sleep(options.seconds)
        used = [(cpu_seconds(agent) - first) / options.seconds * 1000 for agent, first in zip(agents, before)]
    row: dict[str, object] = {"pods": IDLE_PODS, "seconds": options.seconds, "millicores": round(used[0], 2)}
    if options.baseline:
        row |= {"baselineMillicores": round(used[1], 2), "ratio": round(used[0] / used[1], 2), "held": used[0] <= IDLE_GOAL * used[1]}
    yield row


# --- Command line


SCENES = {"rolling": (rolling, 3), "single": (single, 5), "many": (many, 5), "start": (start, 3), "chatty": (chatty, 3), "idle": (idle, 1)}


def table(rows):
    columns = list(dict.fromkeys(column for row in rows for column in row))
    cells = [columns] + [[str(row.get(column, "")) for column in columns] for row in rows]
    widths = [max(len(line[place]) for line in cells) for place in range(len(columns))]
    return "\n".join("  ".join(text.ljust(width) for text, width in zip(line, widths)).rstrip() for line in cells)


def run(options):
    scene, count = SCENES[options.scene]
    directory = Path(tempfile.mkdtemp(prefix="coterie-workloads-", dir="/var/tmp"))
    directory.chmod(0o755)
    kept = True
    try:
        with PodCluster(options.binaries, count, directory) as cluster:
            version = cluster.coterie("version").splitlines()[0]
            rows = []
            for row in scene(cluster, options):
                rows.append(row)
                print(json.dumps({"scene": options.scene, **row, "load": os.getloadavg()[0], "version": version}), flush=True)
        note(table(rows))
        failed = not all(row.get("held", True) for row in rows)
        kept = options.keep or failed
        return 1 if failed else 0
    finally:
        if kept:
            note(f"records and logs: {directory}")
        else:
            shutil.rmtree(directory, ignore_errors=True)


def main():
    if sys.argv[1:2] == ["--puts"]:
        return put(sys.argv[2])
    parser = new_parser(__doc__, epilog=EPILOG)
    parser.add_argument("scene", choices=SCENES)
    parser.add_argument("--trials", type=int, default=200, help="single: goes on until this many pods were replaced (default 200: about 10 minutes)")
    parser.add_argument("--elections", type=int, default=40, help="single: this many pods at the same time (default 40)")
    parser.add_argument("--seed", type=int, help="single: draws hosts and times again as an earlier run did")
    parser.add_argument("--pods", type=int, default=1000, help="many: default 1000")
    parser.add_argument("--runs", type=int, default=100, help="start: default 100")
    parser.add_argument("--seconds", type=int, default=120, help="idle: measures for this long (default 120)")
    parser.add_argument("--baseline", type=program_directory, help="idle: the programs of another release, whose time may be exceeded by 30%%")
    parser.add_argument("--keep", action="store_true", help="leaves records and logs where the last line says")
    options = parser.parse_args()
    if min(options.trials, options.runs, options.seconds) < 1 or not 5 <= options.elections <= 500 or not 1 <= options.pods <= 1000:
        parser.error("a number is out of range: 1 to 1000 pods, 5 to 500 elections")
    return run(options)
