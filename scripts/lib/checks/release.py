"""Runs what must pass before a release, besides CI. Needs root, a network and more than an hour.

It builds the packages, and then runs every step, also after a failure. Each step's output is in .build/release-check/STEP.log.
It ends with a table, and exits with 1 unless every step passed.
"""

import contextlib
import os
import random
import shlex
import signal
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from pathlib import Path

from cluster import REPOSITORY, install_packages, new_parser, require_root

LOGS = Path(".build/release-check")
#: Each run draws new cases. The step's command, which is printed, has the seed that repeats them.
FIRST_SEED = random.randrange(10**6, 10**9)
#: Each step's command, in the repository, and the minutes after which it is stopped. A word with * names a file of scripts/package.
STEPS = {
    "package": ("scripts/package", 60),
    "swift-driver": ("scripts/lib/swift-build --product differential-driver", 30),
    "engine": ("scripts/check engine", 30),
    "vm": ("scripts/check vm --package .build/package/*.deb", 180),
    "installations": ("scripts/fresh installations", 30),
    "ssh-hosts": ("scripts/check ssh-hosts", 40),
    "shop": ("scripts/check shop", 45),
    "problems": ("scripts/check problems", 45),
    "chaos": ("scripts/check chaos", 30),
    "chaos-scatter": ("scripts/check chaos-scatter", 30),
    "grace": ("scripts/check grace", 20),
    "standing": ("scripts/check standing", 20),
    "python": ("scripts/check python", 30),
    "upgrade": ("scripts/check upgrade --binaries .build/release", 90),
    "kubernetes": ("scripts/check kubernetes --image .build/package/coterie-image_*.tar", 60),
    "differential": (
        f"scripts/check differential --seed {FIRST_SEED} --cases 2000 --programs .build/release --swift-driver .build/debug/differential-driver", 60),
    "simulation": ("scripts/test --only NodeCore --filter NodeCoreTests.SimulationTests", 60),
    "fuzz": ("scripts/fuzz", 90),
}
#: No other step runs beside these. Two make what later steps need, and one measures.
ALONE = {"package", "swift-driver", "engine"}
POLL_SECONDS = 0.1
STOP_SECONDS = 180
TAIL_LINES = 20


def stop_group(process: subprocess.Popen[bytes]) -> None:
    """SIGTERM first, so that the step removes its clusters."""
    os.killpg(process.pid, signal.SIGTERM)
    try:
        process.wait(STOP_SECONDS)
    except subprocess.TimeoutExpired:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def run_step(words: list[str], minutes: float, log: Path, interrupts: set[int]) -> str:
    """Returns `passed`, or why not."""
    for index, word in enumerate(words):
        if "*" in word:
            if not (found := sorted(Path().glob(word))):
                return f"FAILED: there is no {word}"
            words[index] = str(found[0].resolve())
    with log.open("wb") as output:
        process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)
    deadline = time.monotonic() + 60 * minutes
    while (code := process.poll()) is None:
        if time.monotonic() >= deadline or interrupts:
            stop_group(process)
            return "FAILED: interrupted" if interrupts else f"FAILED: no end within {minutes} minutes"
        time.sleep(POLL_SECONDS)
    return "passed" if code == 0 else f"FAILED: exit code {code}"


def report_step(name: str, command: str, minutes: int, interrupts: set[int]) -> tuple[int, str]:
    """Runs a step, and prints its start and its end. Returns its seconds and its result."""
    if interrupts:
        return 0, "FAILED: interrupted"
    print(f"== {name}: {command}\n", end="", flush=True)
    log, began = LOGS / f"{name}.log", time.monotonic()
    log.write_text("")
    try:
        result = run_step(shlex.split(command), minutes, log, interrupts)
    except OSError as error:
        result = f"FAILED: {error}"
    tail: list[str] = []
    if result != "passed":
        tail = log.read_text(errors="replace").splitlines()[-TAIL_LINES:]
        result += f", see {log}"
    # One write, so that the lines of two steps do not mix.
    print("".join(f"{line}\n" for line in [*tail, f"   {name}: {result}"]), end="", flush=True)
    return round(time.monotonic() - began), result


@contextlib.contextmanager
def deferred_interrupt() -> Iterator[set[int]]:
    """An interrupt is added to the set, and raised after the block. Raised inside a pool's `submit`, it would leave a worker unjoined."""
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


def await_steps(runs: dict[str, Future[tuple[int, str]]]) -> None:
    """Wakes regularly: Python handles a signal that arrives just before a wait only after that wait."""
    while wait(runs.values(), POLL_SECONDS).not_done:
        pass


def run_steps(steps: dict[str, tuple[str, int]], jobs: int = 1) -> int:
    LOGS.mkdir(parents=True, exist_ok=True)
    runs: dict[str, Future[tuple[int, str]]] = {}
    with deferred_interrupt() as interrupts, ThreadPoolExecutor(jobs) as pool:
        for name, (command, minutes) in steps.items():
            if name in ALONE:
                await_steps(runs)
            runs[name] = pool.submit(report_step, name, command, minutes, interrupts)
            if name in ALONE:
                await_steps(runs)
        await_steps(runs)
    rows = {name: run.result() for name, run in runs.items()}
    print(f"\n{'step':15}{'time':>7}  result")
    for name, (seconds, result) in rows.items():
        print(f"{name:15}{seconds // 60:4}:{seconds % 60:02}  {result}")
    return 0 if all(result == "passed" for _, result in rows.values()) else 1


def main() -> int:
    parser = new_parser(__doc__, binaries=False, epilog="steps:\n" + "\n".join(f"  {name:15}{step[0]}" for name, step in STEPS.items()))
    parser.add_argument("--only", nargs="+", choices=STEPS, default=list(STEPS), metavar="STEP")
    parser.add_argument("--skip", nargs="+", choices=STEPS, default=[], metavar="STEP")
    parser.add_argument("--with", nargs="+", default=[], dest="additions", metavar="STEP=WORDS",
                        help="more arguments for a step, such as 'fuzz=--seconds 600'")
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="how many steps run at once (default: 1)")
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    steps = dict(STEPS)
    for name, _, words in (text.partition("=") for text in options.additions):
        if name not in steps:
            parser.error(f"--with {name}: the steps are {', '.join(STEPS)}")
        steps[name] = (f"{steps[name][0]} {words}", steps[name][1])
    steps = {name: step for name, step in steps.items() if name in options.only and name not in options.skip}
    if not steps:
        parser.error("no step is left")
    require_root()
    install_packages("chaos")
    os.chdir(REPOSITORY)
    # Every step tests the programs that the packages hold.
    os.environ["COTERIE_BINARIES"] = str(REPOSITORY / ".build/release")
    code = run_steps(steps, options.jobs)
    if left_out := [name for name in STEPS if name not in steps]:
        print(f"not run: {', '.join(left_out)}")
    return code
