"""Runs what must pass before a release, besides CI. Needs root, a network and several hours.

It builds the packages, and then runs every step, also after a failure. Each step's output is in .build/release-check/STEP.log.
It skips a step that has passed with the same arguments on the same sources; delete .build/release-check/STEP.passed to repeat it.
It ends with a table, and exits with 1 unless every step has passed.
"""

import os
import random
import shlex
import signal
import subprocess
import time
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, replace
from pathlib import Path

from checks import release_memory as memory
from cluster import REPOSITORY, deferred_interrupt, install_packages, new_parser, require_root


@dataclass(frozen=True)
class Step:
    #: Runs in the repository. A word with * names a file of scripts/package. {seed} and {mutants} are chosen again for each run.
    command: str
    #: The time after which the step is stopped.
    minutes: int
    #: The steps whose products it tests.
    needs: tuple[str, ...] = ("package",)
    #: The pages of the manual that it reads. Every step depends on all other files.
    pages: tuple[str, ...] = ()
    #: Patterns of the files that it makes for later steps.
    products: tuple[str, ...] = ()
    measures: bool = False

    @property
    def runs_alone(self) -> bool:
        return self.measures or bool(self.products)


PACKAGED_PAGES = ("CHANGELOG.md", "cluster-configs/README.md")
PACKAGES = (*(f".build/package/{name}" for name in ("*.deb", "*.tar.xz", "*.tar", "*.whl")),
            *(f".build/release/coterie{suffix}" for suffix in ("", "-static", "-console", "-init", "-unpack")))
DRIVER = ".build/release/differential-driver"
STEPS = {
    "package": Step("scripts/package", 60, needs=(), pages=PACKAGED_PAGES, products=PACKAGES),
    "swift-driver": Step("scripts/build-release --tests", 60, needs=(), products=(DRIVER,)),
    "engine": Step("scripts/check engine", 30, measures=True),
    "long-tests": Step("scripts/test-python Tests/Processes -m long", 120, measures=True),
    "vm": Step("scripts/check vm --package .build/package/*.deb", 180),
    "installations": Step("scripts/fresh installations", 30, pages=("README.md", *PACKAGED_PAGES)),
    "ssh-hosts": Step("scripts/check ssh-hosts", 40, pages=("docs/guides/python.md",)),
    "shop": Step("scripts/check shop", 55),
    "problems": Step("scripts/check problems", 45),
    "chaos": Step("scripts/check chaos", 30),
    "chaos-scatter": Step("scripts/check chaos-scatter", 30),
    "grace": Step("scripts/check grace", 20),
    "locks": Step("scripts/check locks --seed {seed}", 30),
    "standing": Step("scripts/check standing", 20),
    "python": Step("scripts/check python", 30),
    "upgrade": Step("scripts/check upgrade --binaries .build/release", 120),
    "kubernetes": Step("scripts/check kubernetes --image .build/package/coterie-image_*.tar", 60),
    "images": Step("scripts/check images", 30),
    "servers": Step("scripts/check servers", 30),
    "guestbook": Step("scripts/check guestbook", 30),
    "manifests": Step("scripts/check manifests", 45),
    "api": Step("scripts/check api", 30),
    "swift-client": Step("scripts/check swift-client", 45, pages=("docs/guides/swift-client.md",)),
    "differential": Step(f"scripts/check differential --seed {{seed}} --cases 2000 --programs .build/release --swift-driver {DRIVER}", 60,
                         needs=("package", "swift-driver")),
    "simulation": Step("scripts/simulate --from {seed} --seeds 1000", 60, needs=()),
    "mutants": Step("scripts/check mutants --only {mutants}", 120, needs=()),
    "fuzz": Step("scripts/fuzz", 90, needs=()),
}
SKIPPED = "passed earlier on these sources, skipped"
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


class Run:
    """One run of the selected steps."""

    def __init__(self, steps: dict[str, Step], selected: list[str], interrupts: set[int]) -> None:
        self.steps = steps
        self.selected = selected
        self.interrupts = interrupts

    def is_built(self, name: str, sources: memory.Sources) -> bool:
        """Whether the products of this step come from `sources`. A later step of the same run may have linked them again."""
        record = memory.recall(name)
        if not record or not record.sources.agrees_with(sources):
            return False
        return name in self.selected or record.products == memory.product_stamps(self.steps[name].products)

    def check(self, name: str, log: Path) -> str:
        """Runs a step unless it has passed, and remembers a pass that holds for the present sources."""
        step = self.steps[name]
        stamps = memory.source_stamps(step.pages)
        sources = memory.read_sources(step.pages)
        if memory.recall(name) == memory.Pass(step.command, sources, memory.product_stamps(step.products)):
            return SKIPPED
        memory.forget(name)
        log.write_text("")
        outdated = [need for need in step.needs if not self.is_built(need, sources)]
        mutants = memory.next_mutants() if "{mutants}" in step.command else []
        # The printed command has the seed that repeats the cases.
        command = step.command.replace("{seed}", str(random.randrange(10**6, 10**9))).replace("{mutants}", ",".join(mutants))
        print(f"== {name}: {command}\n", end="", flush=True)
        if (result := run_step(shlex.split(command), step.minutes, log, self.interrupts)) != "passed":
            return result
        if missing := [pattern for pattern in step.products if not memory.product_stamps([pattern])]:
            return f"FAILED: it made no {missing[0]}"
        if stamps != memory.source_stamps(step.pages):
            return "passed, but is not remembered: the sources changed meanwhile"
        if outdated:
            return f"passed, but is not remembered: the step {outdated[0]} has not built these sources"
        memory.remember(name, memory.Pass(step.command, sources, memory.product_stamps(step.products)))
        if mutants:
            memory.advance_mutants(mutants)
        return result

    def report(self, name: str) -> tuple[int, str]:
        """Checks a step, and prints its end. Returns its seconds and its result."""
        if self.interrupts:
            return 0, "FAILED: interrupted"
        log = memory.DIRECTORY / f"{name}.log"
        began = time.monotonic()
        try:
            result = self.check(name, log)
        except (OSError, subprocess.SubprocessError) as error:
            result = f"FAILED: {error}"
        tail: list[str] = []
        if result.startswith("FAILED") and log.exists():
            tail = log.read_text(errors="replace").splitlines()[-TAIL_LINES:]
            result += f", see {log}"
        # One write, so that the lines of two steps do not mix.
        print("".join(f"{line}\n" for line in [*tail, f"   {name}: {result}"]), end="", flush=True)
        return round(time.monotonic() - began), result


def await_steps(runs: dict[str, Future[tuple[int, str]]]) -> None:
    """Wakes regularly: Python handles a signal that arrives just before a wait only after that wait."""
    while wait(runs.values(), POLL_SECONDS).not_done:
        pass


def run_steps(steps: dict[str, Step], selected: list[str], jobs: int = 1) -> int:
    memory.DIRECTORY.mkdir(parents=True, exist_ok=True)
    runs: dict[str, Future[tuple[int, str]]] = {}
    # An interrupt that was raised inside `submit` would leave a worker unjoined.
    with deferred_interrupt() as interrupts, ThreadPoolExecutor(jobs) as pool:
        run = Run(steps, selected, interrupts)
        for name in selected:
            if steps[name].runs_alone:
                await_steps(runs)
            runs[name] = pool.submit(run.report, name)
            if steps[name].runs_alone:
                await_steps(runs)
        await_steps(runs)
    rows = {name: future.result() for name, future in runs.items()}
    print(f"\n{'step':15}{'time':>7}  result")
    for name, (seconds, result) in rows.items():
        print(f"{name:15}{seconds // 60:4}:{seconds % 60:02}  {result}")
    return 0 if all(result.startswith("passed") for _, result in rows.values()) else 1


def main() -> int:
    parser = new_parser(__doc__, binaries=False, epilog="steps:\n" + "\n".join(f"  {name:15}{step.command}" for name, step in STEPS.items()))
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
        steps[name] = replace(steps[name], command=f"{steps[name].command} {words}")
    selected = [name for name in steps if name in options.only and name not in options.skip]
    if not selected:
        parser.error("no step is left")
    require_root()
    install_packages("chaos")
    os.chdir(REPOSITORY)
    # Every step tests the programs that the packages hold.
    os.environ["COTERIE_BINARIES"] = str(REPOSITORY / ".build/release")
    code = run_steps(steps, selected, options.jobs)
    if left_out := [name for name in STEPS if name not in selected]:
        print(f"not run: {', '.join(left_out)}")
    return code
