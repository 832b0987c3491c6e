"""Runs the steps of the release check or the soak, after the builds that they need, and ends with a table."""

import os
import random
import shlex
import signal
import subprocess
import time
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, replace
from pathlib import Path

from cluster import REPOSITORY, deferred_interrupt, install_packages, new_parser, require_root


@dataclass(frozen=True)
class Step:
    #: Runs in the repository. A word that begins with .build/ may be a pattern. {seed} is drawn for each run.
    command: str
    #: The time after which the step counts as hung.
    minutes: int
    #: The builds whose products it tests.
    needs: tuple[str, ...] = ("programs",)
    runs_alone: bool = False
    #: Groups of scripts/install-packages that the command needs and does not install by itself.
    packages: tuple[str, ...] = ()


#: The steps of a check, by area and name.
Areas = dict[str, dict[str, Step]]

BUILDS = {name: Step(command, 120, needs=(), runs_alone=True) for name, command in {
    "programs": "scripts/build-release",
    "package": "scripts/package",
    "simulator": "scripts/build-release coterie-simulate",
    "swift-driver": "scripts/build-release differential-driver",
    "previous": "python3 scripts/lib/releases.py",
}.items()}
SIMULATE = ".build/release/coterie-simulate"
DIFFERENTIAL = "scripts/check differential --programs .build/release --swift-driver .build/release/differential-driver"
PASSED = "passed"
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
        if word.startswith(".build/"):
            if not (found := sorted(Path().glob(word))):
                return f"FAILED: there is no {word}"
            words[index] = str(found[0].absolute())
    with log.open("wb") as output:
        process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)
    deadline = time.monotonic() + 60 * minutes
    while (code := process.poll()) is None:
        if time.monotonic() >= deadline or interrupts:
            stop_group(process)
            return "FAILED: interrupted" if interrupts else f"FAILED: no end within {minutes} minutes"
        time.sleep(POLL_SECONDS)
    return PASSED if code == 0 else f"FAILED: exit code {code}"


def report(name: str, step: Step, log: Path, failed_builds: list[str], interrupts: set[int]) -> tuple[int, str]:
    """Runs a step, and prints its end. Returns its seconds and its result."""
    if interrupts:
        return 0, "FAILED: interrupted"
    log.unlink(missing_ok=True)
    if failed_builds:
        # The step would test what an earlier build has left.
        return 0, f"FAILED: not run, because the build {failed_builds[0]} failed"
    began = time.monotonic()
    # The printed command has the seed that repeats the cases.
    command = step.command.replace("{seed}", str(random.randrange(10**6, 10**9)))
    print(f"== {name}: {command}\n", end="", flush=True)
    try:
        result = run_step(shlex.split(command), step.minutes, log, interrupts)
    except (OSError, ValueError, subprocess.SubprocessError) as error:
        result = f"FAILED: {error}"
    tail: list[str] = []
    if result != PASSED and log.exists():
        tail = log.read_text(errors="replace").splitlines()[-TAIL_LINES:]
        result += f", see {log}"
    # One write, so that the lines of two steps do not mix.
    print("".join(f"{line}\n" for line in [*tail, f"   {name}: {result}"]), end="", flush=True)
    return round(time.monotonic() - began), result


def await_steps(runs: dict[str, Future[tuple[int, str]]]) -> None:
    """Wakes regularly: Python handles a signal that arrives just before a wait only after that wait."""
    while wait(runs.values(), POLL_SECONDS).not_done:
        pass


def run_steps(steps: dict[str, Step], logs: Path, jobs: int = 1) -> int:
    logs.mkdir(parents=True, exist_ok=True)
    runs: dict[str, Future[tuple[int, str]]] = {}
    # An interrupt that was raised inside `submit` would leave a worker unjoined.
    with deferred_interrupt() as interrupts, ThreadPoolExecutor(jobs) as pool:
        for name, step in steps.items():
            if step.runs_alone:
                await_steps(runs)
            failed_builds = [need for need in step.needs if need in runs and runs[need].result()[1] != PASSED]
            runs[name] = pool.submit(report, name, step, logs / f"{name}.log", failed_builds, interrupts)
            if step.runs_alone:
                await_steps(runs)
        await_steps(runs)
        # Also after an interrupt, so that the rest can be selected.
        rows = {name: future.result() for name, future in runs.items()}
        print(f"\n{'step':26}{'time':>7}  result")
        for name, (seconds, result) in rows.items():
            print(f"{name:26}{seconds // 60:4}:{seconds % 60:02}  {result}")
    return 0 if all(result == PASSED for _, result in rows.values()) else 1


def select(areas: Areas, only: list[str], skip: list[str]) -> dict[str, Step]:
    """The chosen steps, preceded by the builds that they need. Both lists name areas, steps or builds."""
    chosen = {name: step for area, steps in areas.items() for name, step in steps.items() if {area, name} & {*only} and not {area, name} & {*skip}}
    needed = {*only, *(need for step in chosen.values() for need in step.needs)} - {*skip}
    return {name: build for name, build in BUILDS.items() if name in needed} | chosen


def main(check: str, description: str, areas: Areas) -> int:
    logs = Path(f".build/{check}-check")
    everything = select(areas, list(areas), [])
    groups = {"builds, which run before the steps that need them": BUILDS} | {f"area {area}": steps for area, steps in areas.items()}
    listing = "\n".join(f"{title}:\n" + "".join(f"  {name:26}{step.command}\n" for name, step in steps.items()) for title, steps in groups.items())
    parser = new_parser(f"{description}\nIt continues after a failure, and then exits with 1. Each step's output is in {logs}/STEP.log.",
                        binaries=False, epilog=listing)
    names = [*areas, *everything]
    parser.add_argument("--only", nargs="+", action="extend", choices=names, metavar="NAME", help="the areas or steps to run (default: all)")
    parser.add_argument("--skip", nargs="+", action="extend", choices=names, default=[], metavar="NAME", help="areas, steps or builds to leave out")
    parser.add_argument("--with", nargs="+", action="extend", default=[], dest="additions", metavar="STEP=WORDS",
                        help="more arguments for a step, such as 'simulation=--seeds 50'")
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="how many steps run at once (default: 1)")
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if not (steps := select(areas, options.only or list(areas), options.skip)):
        parser.error("no step is left")
    for name, _, words in (text.partition("=") for text in options.additions):
        if name not in steps:
            parser.error(f"--with {name}: the selected steps are {', '.join(steps)}")
        steps[name] = replace(steps[name], command=f"{steps[name].command} {words}")
    require_root()
    for group in sorted({"chaos", *(group for step in steps.values() for group in step.packages)}):
        install_packages(group)
    os.chdir(REPOSITORY)
    # Every step tests the programs that the packages hold.
    os.environ["COTERIE_BINARIES"] = str(REPOSITORY / ".build/release")
    code = run_steps(steps, logs, options.jobs)
    if left_out := [name for name in everything if name not in steps]:
        print(f"not run: {', '.join(left_out)}")
    return code
