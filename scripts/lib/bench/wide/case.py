"""What a row compares, and how its sides are measured."""

import contextlib
import statistics
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from bench.wide.desk import Action, Desk
from bench.wide.meter import Meter
from cluster import Failure

COTERIE = "Coterie"
#: No further round begins after this many seconds, unless their number was given.
ENOUGH_SECONDS, MOST_ROUNDS = 2, 5
#: Watches one side's action. The dictionary has its figures after the block.
Probe = Callable[[], contextlib.AbstractContextManager[dict[str, float]]]


@dataclass(frozen=True)
class Peer:
    name: str
    action: Action
    #: The goal for Coterie's time, divided by this peer's.
    most: float | None = None
    #: Whether it uses processes that are counted for Coterie, such as the agents.
    shares_meter: bool = False


@dataclass(frozen=True)
class Case:
    """The outputs of all sides must be equal. Only `ours` and the peers' actions are timed."""

    name: str
    what: str
    ours: Action
    #: The ranking uses the first.
    peers: Sequence[Peer]
    #: Runs once, before the first round.
    prepare: Action | None = None
    #: Runs before each round, to make input that no cache has seen.
    renew: Action | None = None
    #: Runs before each side.
    reset: Action | None = None
    #: Runs after each side, and its output replaces that of the side.
    result: Action | None = None
    #: Runs after Coterie's side, and fails if that has left work undone.
    verify: Action | None = None
    #: Prints the right output, so that it is also checked without peers.
    expected: Action | None = None
    #: Whether a first round is left out.
    warms_up: bool = False
    #: Whether only the first round means anything.
    is_once: bool = False
    probe: Probe | None = None
    #: Upper goals for Coterie's figures from the probe.
    goals: dict[str, float] = field(default_factory=dict)


@dataclass(frozen=True)
class Side:
    """The medians of one tool, in seconds."""

    name: str
    wall: float
    cpu: float
    figures: dict[str, float]
    most: float | None = None


@dataclass(frozen=True)
class Result:
    name: str
    size: str
    what: str
    rounds: int
    ours: Side
    peers: list[Side]
    goals: dict[str, float]


def run_side(desk: Desk, case: Case, action: Action, meter: Meter) -> tuple[dict[str, float], str]:
    if case.reset:
        desk.run(case.reset)
    meter.settle()
    with case.probe() if case.probe else contextlib.nullcontext(dict[str, float]()) as figures:
        with meter.counting():
            used, began = meter.seconds(), time.monotonic()
            output = desk.run(action)
            wall = time.monotonic() - began
        meter.settle()
        cpu = meter.seconds() - used - meter.idle_rate * (time.monotonic() - began)
    return {"wall": wall, "cpu": max(cpu, 0.0005), **figures}, desk.run(case.result) if case.result else output


def measure(desk: Desk, case: Case) -> Result:
    options = desk.options
    sides = [Peer(COTERIE, case.ours, shares_meter=True), *([] if options.no_peers else case.peers)]
    samples: dict[str, list[dict[str, float]]] = {side.name: [] for side in sides}
    if case.prepare:
        desk.run(case.prepare)
    began = time.monotonic()
    for turn in range(-case.warms_up, 1 if case.is_once else options.rounds or MOST_ROUNDS):
        if case.renew:
            desk.run(case.renew)
        outputs = {"expected": desk.run(case.expected)} if case.expected else {}
        for side in sides[::-1 if turn % 2 else 1]:
            figures, outputs[side.name] = run_side(desk, case, side.action, desk.ours if side.shares_meter else desk.theirs)
            if case.verify and side.name == COTERIE:
                desk.run(case.verify)
            samples[side.name] += [figures] if turn >= 0 else []
        if len(set(outputs.values())) > 1:
            raise Failure(f"the outputs differ: { {name: output[:100] for name, output in outputs.items()} }")
        if turn < 0:
            began = time.monotonic()
        elif not options.rounds and time.monotonic() - began > ENOUGH_SECONDS:
            break

    def medians(side: Peer) -> Side:
        figures = {key: statistics.median(sample[key] for sample in samples[side.name]) for key in samples[side.name][0]}
        return Side(side.name, figures.pop("wall"), figures.pop("cpu"), figures, side.most)

    ours, *peers = map(medians, sides)
    return Result(case.name, desk.size, case.what, len(samples[COTERIE]), ours, peers, case.goals)
