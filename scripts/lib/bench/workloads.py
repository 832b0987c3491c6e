"""Shows on real processes what the manual promises about workloads. Needs root.

Each scene has a cluster of its own. Whether a pod runs is judged by what its program itself writes down,
or by the machine's processes, never by the cluster's word."""

import argparse
import collections
import math
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench import beats
from bench.costs import agent_seconds
from bench.options import parse_with_previous
from bench.pod_cluster import PodCluster
from bench.report import report
from bench.rows import Limit, Row, rows_of
from checks import chaos
from cluster import REPOSITORY, Failure, new_parser, note, until

PUTS = [str(REPOSITORY / "scripts/bench"), "workloads", "--puts"]
EPILOG = """\
scenes:
  rolling   a Deployment of 6 pods on 3 hosts. The agents are restarted one after another, first with SIGTERM, then with kill -9,
            and then each host is drained. How many pods ran at least, and whether restarts left their processes alone
  single    pods of which there may be one only, on 5 hosts. Two hosts at a time lose their agent: one is frozen, one is cut off.
            Whether any pod ever ran twice at the same time
  many      a large Deployment on 5 hosts: start, change, delete. How long each took, how long a put into a queue took meanwhile,
            and what is left in the end
  idle      the CPU time of an idle agent with 50 pods that have limits

Standard output has one JSON object, standard error the progress and a table.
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
        steps.append((step, begun, time.monotonic(), len(before ^ cluster.pod_programs())))
    # Until the last signs of life are later than the last step.
    time.sleep(beats.SILENCE)
    copies = cluster.copies()
    for step, begun, ended, changed in steps:
        yield Row(f"{step}: seconds", ended - begun)
        yield Limit(f"{step}: fewest pods", beats.fewest(copies, begun, ended), least=promised)
        if step != "drain":
            yield Limit(f"{step}: processes that ended or began", changed, most=0)
    yield Limit("in the end: missing or surplus pods", len(set(beats.living(copies)) ^ {f"web-{number}" for number in range(replicas)}), most=0)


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
    yield from rows_of({"trials": replaced, "back in time": kept, "rounds": rounds, "shortest pause, s": min(pauses), "median pause, s": pauses})
    yield Limit("pods that ran twice", len(twice), most=0)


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
        latency = {key: percentile(times, share) for key, share in (("p50", 0.5), ("p99", 0.99), ("max", 1))}
        yield from rows_of({"seconds": ended - begun, "puts": len(times), "put, ms": latency}, f"{options.pods} pods, {name}")
    try:
        until("nothing is left", lambda: cluster.remains() == before, 60)
    except Failure:
        note(f"before: {before}")
    yield from (Limit(f"{name} left", abs(count - before[name]), most=0) for name, count in cluster.remains().items())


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


# --- An idle agent

IDLE_PODS = 50
IDLE_GOAL = 1.3


def idle(cluster: PodCluster, options: argparse.Namespace) -> Iterator[Row]:
    template = beats.pod_template(cluster.records, ["/bin/sleep", "1000000"])
    template["spec"]["containers"][0]["resources"] = {"limits": {"cpu": "100m", "memory": "32Mi"}, "requests": {"cpu": "1m"}}
    cluster.coterie("apply", "-f", cluster.manifest("idle", cluster.deployment("idle", IDLE_PODS, template, {"maxSurge": 1})))
    cluster.await_rollout("idle", 300)
    # The work of the last starts is over by then.
    time.sleep(15)
    before = agent_seconds(cluster)
    time.sleep(options.seconds)
    yield Row(f"an idle agent with {IDLE_PODS} pods, millicores", (agent_seconds(cluster) - before) / options.seconds * 1000, most_ratio=IDLE_GOAL)


# --- Command line


SCENES = {"rolling": (rolling, 3), "single": (single, 5), "many": (many, 5), "idle": (idle, 1)}


def run(programs, options):
    scene, count = SCENES[options.scene]
    directory = Path(tempfile.mkdtemp(prefix="coterie-workloads-", dir="/var/tmp"))
    directory.chmod(0o755)
    kept = True
    try:
        with PodCluster(programs, count, directory) as cluster:
            rows = list(scene(cluster, options))
        kept = options.keep or not all(row.is_met for row in rows if row.is_required)
        return rows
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
    parser.add_argument("--seconds", type=int, default=120, help="idle: measures for this long (default 120)")
    parser.add_argument("--keep", action="store_true", help="leaves records and logs where the last line says")
    options = parse_with_previous(parser)
    if min(options.trials, options.seconds) < 1 or not 5 <= options.elections <= 500 or not 1 <= options.pods <= 1000:
        parser.error("a number is out of range: 1 to 1000 pods, 5 to 500 elections")
    return report({options.scene: lambda programs: run(programs, options)}, options.binaries, options.previous)
