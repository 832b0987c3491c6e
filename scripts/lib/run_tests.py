"""Runs all tests for scripts/test: several groups at the same time, each in a process of its own.

The integration tests mostly wait for the processes that they start, so one after another they would leave the machine idle. With root, each
group has a network namespace with nothing but a loopback interface: no group takes a port of another, and no test reaches other hosts.
"""

import argparse
import concurrent.futures
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from swift_testing import Outcome, outcomes
from tally import Tally

OWN_NETWORK = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
INTEGRATION = "IntegrationTests."
#: Each test file in these folders is a group.
PYTEST_FOLDERS = ["Tests/Processes", "clients/python/tests", "Tests/Scripts"]
DIFFERENTIAL = "Differential test"
CORPUS = "Corpus of ordinary jobs"
LOG = Path(".build/test.log")
EXPECTED_SKIPS = Path("Tests/expected-skips.txt")
QUICK = Path("Tests/quick.txt")
BUILD_LOG = Path(".build/build-tests.log")
QUICK_SEEDS = {"SIMULATE_SEEDS": "5", "COTERIE_SEEDS": "1"}
REASON_LINES = 40


@dataclass
class Report:
    group: str
    outcomes: list[Outcome]
    output: str
    seconds: float = 0

    @property
    def tally(self) -> Tally:
        return Tally(**Counter[str](outcome.result for outcome in self.outcomes))


def entries(path: Path) -> list[str]:
    return [line for line in path.read_text().splitlines() if line and not line.startswith("#")]


def all_groups(program: list[str]) -> dict[str, list[str]]:
    """The arguments that select each group: a target, a suite of the two targets that take longest, or one simulation of whole clusters."""
    names = subprocess.check_output([*program, "--list-tests"], text=True, timeout=300)
    units = [rf"{re.escape(INTEGRATION)}(?:Integration/)?\w+\W", r"NodeCoreTests\.(?:SimulationTests/)?\w+\W", r"\w+\."]
    prefixes = set(re.findall(f"(?m)^(?:{'|'.join(units)})", names))
    # The targets first: their simulations take longest, and shall not run alone at the end.
    ordered = sorted(prefixes, key=lambda prefix: (prefix.startswith(INTEGRATION), prefix))
    return {prefix[:-1]: ["--filter", "^" + re.escape(prefix)] for prefix in ordered}


def quick_groups() -> dict[str, list[str]]:
    lines = entries(QUICK)
    skips = [word for line in lines if line.startswith("!") for word in ("--skip", "^" + re.escape(line[1:]))]
    return {line: ["--filter", rf"^{re.escape(line)}\W", *skips] for line in lines if not line.startswith("!")}


def reject_unexpected_skip(outcome: Outcome) -> Outcome:
    if outcome.result != "skipped" or outcome.name in entries(EXPECTED_SKIPS):
        return outcome
    return Outcome(outcome.name, "failed", f"unexpected skip (provide what it needs, or list it in {EXPECTED_SKIPS}): {outcome.reason}")


def pytest_outcomes(lines: Iterable[str]) -> list[Outcome]:
    """Reads a JUnit report, which is empty if pytest did not finish."""
    found = []
    for case in ElementTree.fromstring("".join(lines) or "<none/>").iter("testcase"):
        name = f"{case.get('classname')}.{case.get('name')}"
        reasons = {child.tag: child.get("message", "") for child in case}
        if reasons.keys() & {"failure", "error"}:
            found.append(Outcome(name, "failed", reasons.get("failure") or reasons.get("error", "")))
        else:
            found.append(Outcome(name, "skipped", reasons["skipped"]) if "skipped" in reasons else Outcome(name, "passed"))
    return found


def run(group: str, command: list[str], shows_output: bool) -> Report:
    # Files, because the end of a pipe would not come as long as a process lives that a failed test has left.
    with tempfile.TemporaryFile("w+", errors="replace") as file, tempfile.NamedTemporaryFile("r", errors="replace") as events:
        # Within a process, one test after another: many of them run programs and measure deadlines.
        flags = ["--no-parallel", "--event-stream-version", "0", "--event-stream-output-path"]
        read: Callable[[Iterable[str]], list[Outcome]] = outcomes
        if group in (DIFFERENTIAL, CORPUS) or group.endswith(".py"):
            flags, read = ["--junit-xml"], pytest_outcomes
        begun = time.monotonic()
        process = subprocess.Popen([*command, *flags, events.name], stdout=None if shows_output else file, stderr=subprocess.STDOUT)
        _, status, usage = os.wait4(process.pid, 0)
        file.seek(0)
        output = f"== {group} ({usage.ru_utime + usage.ru_stime:.0f} s of CPU time)\n{file.read()}"
        report = Report(group, read(events), output, time.monotonic() - begun)
    if not report.outcomes:
        report.outcomes.append(Outcome(group, "failed", "no test ran"))
    elif status != 0 and not report.tally.failed:
        report.outcomes.append(Outcome(group, "failed", f"exit code {os.waitstatus_to_exitcode(status)}"))
    if os.environ.get("COTERIE_TEST_STRICT") == "1":
        report.outcomes = [reject_unexpected_skip(outcome) for outcome in report.outcomes]
    return report


def reasons(report: Report) -> list[str]:
    """The lines of a failed group that say why: its issues, or the end of its output if it crashed, and its failed tests."""
    lines = [line for line in report.output.splitlines()[1:] if line and not line.startswith(("◇", "✔"))]
    first = next((index for index, line in enumerate(lines) if line.startswith("✘") or "Fatal error" in line), None)
    failed = [f"✘ {outcome.name}: {outcome.reason}" for outcome in report.outcomes if outcome.result == "failed"]
    return (lines[-REASON_LINES:] if first is None else lines[first:first + REASON_LINES]) + failed[:REASON_LINES]


def run_groups(commands: Iterable[tuple[str, list[str]]], workers: int) -> list[Report]:
    """Runs each group's command. The iterable may block, while the groups that it has given already run."""
    print(f"== Running the tests. Their whole output goes to {LOG}.", flush=True)
    reports: list[Report] = []
    lock = threading.Lock()

    def run_and_print(group: str, command: list[str]) -> None:
        report = run(group, command, shows_output=False)
        count = len(report.outcomes)
        with lock:
            reports.append(report)
            print(report.output, file=log, flush=True)
            print(f"{'✘' if report.tally.failed else '✔'} [{len(reports)}] {group}: {count} test{'s' * (count != 1)}, {report.seconds:.0f} s",
                  *(f"➜ {outcome.reason}" for outcome in report.outcomes if outcome.result == "skipped"), sep="\n    ", flush=True)

    with LOG.open("w") as log, concurrent.futures.ThreadPoolExecutor(workers) as pool:
        try:
            for done in [pool.submit(run_and_print, group, command) for group, command in commands]:
                done.result()
        finally:
            pool.shutdown(cancel_futures=True)
    return reports


def await_build(status: Path) -> None:
    """Reads the pipe on which scripts/test says `built` if the Swift tests have compiled."""
    print(f"== The Swift tests start when they have compiled. The compiler's output goes to {BUILD_LOG}.", flush=True)
    begun = time.monotonic()
    if status.read_text().strip() != "built":
        lines = BUILD_LOG.read_text(errors="replace").splitlines()
        errors = list(dict.fromkeys(line for line in lines if "error:" in line))
        raise OSError("the tests do not compile:\n" + "\n".join(errors[:REASON_LINES] or lines[-REASON_LINES:]))
    print(f"== The Swift tests have compiled after {time.monotonic() - begun:.0f} s.", flush=True)


def whole_run(program: list[str], options: argparse.Namespace) -> Iterator[tuple[str, list[str]]]:
    """The name and command of every group. Those that need no compiler come first."""
    programs = os.environ.get("COTERIE_BINARIES") or str(Path(options.program).parent)
    if options.python:
        for folder in PYTEST_FOLDERS:
            for file in sorted(Path(folder).glob("test_*.py")):
                yield str(file), ["env", f"COTERIE_BINARIES={programs}", "scripts/test-python", str(file)]
        yield CORPUS, ["scripts/check", "corpus", "--binaries", programs]
    if options.build_status:
        await_build(options.build_status)
    if options.python:
        # Two cases at a time, because other groups run beside it.
        yield DIFFERENTIAL, ["scripts/check", "differential", "--programs", programs, "--parallel", "2"]
    for group, words in all_groups(program).items():
        yield group, program + words


def run_selection(options: argparse.Namespace) -> list[Report]:
    program = [options.program, "--testing-library", "swift-testing"]
    skips = [word for pattern in options.skip for word in ("--skip", pattern)]
    filters = [word for pattern in options.filter for word in ("--filter", pattern)]
    processors = min(len(os.sched_getaffinity(0)), 8)
    if options.quick:
        os.environ.update(QUICK_SEEDS | dict(os.environ))
    if filters or skips:
        return [run("the selection", program + filters + skips, shows_output=True)]
    if options.quick and not options.partial:
        return run_groups(((group, program + words) for group, words in quick_groups().items()), processors)
    is_isolated = subprocess.run([*OWN_NETWORK, "true"], capture_output=True, timeout=60, check=False).returncode == 0
    prefix = OWN_NETWORK if is_isolated else []
    return run_groups(((group, prefix + command) for group, command in whole_run(program, options)), 2 * processors if is_isolated else 1)


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/test")
    parser.add_argument("program")
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--partial", action="store_true")
    parser.add_argument("--python", action="store_true")
    parser.add_argument("--build-status", type=Path)
    parser.add_argument("--filter", action="append", default=[])
    parser.add_argument("--skip", action="append", default=[])
    options = parser.parse_args()
    begun = time.monotonic()
    LOG.parent.mkdir(exist_ok=True)
    try:
        reports, problem = run_selection(options), "it lists no tests"
    except (OSError, subprocess.SubprocessError) as error:
        reports, problem = [], str(error)
    except KeyboardInterrupt:
        return 130
    reports = reports or [Report("the test program", [Outcome(options.program, "failed", problem)], "")]
    # At the end, because a terminal and the log of CI show only the last lines.
    for report in reports:
        if report.tally.failed:
            print(f"== Why {report.group} failed", *reasons(report), "", sep="\n")
    total = sum((report.tally for report in reports), Tally())
    if not (options.quick or options.partial or options.filter or options.skip):
        total.save(Path())
    print(f"== The tests took {time.monotonic() - begun:.0f} s\n{total}")
    return 1 if total.failed else 0


if __name__ == "__main__":
    sys.exit(main())
