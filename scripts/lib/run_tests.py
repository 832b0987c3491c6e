"""Runs the tests for scripts/test: several groups at the same time, each in a process of its own.

The integration tests mostly wait for the processes that they start, so one after another they would leave the machine idle. With root, each
group has a network namespace with nothing but a loopback interface: no group takes a port of another, and no test reaches other hosts.
Two groups run for each CPU. Without root, only the unit tests run side by side. The tests in Python run while the Swift tests compile.
"""

import argparse
import concurrent.futures
import contextlib
import os
import select
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO
from xml.etree import ElementTree

from suite_groups import QUICK, Group, differential_group, entries, quick_groups, script_groups, swift_groups
from swift_testing import Outcome, outcomes
from tally import Tally

OWN_NETWORK = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
LOG = Path(".build/test.log")
EXPECTED_SKIPS = Path("Tests/expected-skips.txt")
BUILD_LOG = Path(".build/build-tests.log")
REASON_LINES = 40
#: What precedes the path of a group's report. Swift tests run one after another: many of them start programs and measure deadlines.
REPORT_FLAGS = {"swift": ["--no-parallel", "--event-stream-version", "0", "--event-stream-output-path"], "junit": ["--junit-xml"]}
#: The release check runs this suite.
BULK_SUITE = "NodeCoreTests.BulkSimulationTests"


@dataclass
class Report:
    group: str
    outcomes: list[Outcome]
    output: str
    seconds: float = 0

    @property
    def tally(self) -> Tally:
        return Tally(**Counter[str](outcome.result for outcome in self.outcomes))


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


def run(group: Group, prefix: list[str], shows_output: bool) -> Report:
    # Files, because the end of a pipe would not come as long as a process lives that a failed test has left.
    with tempfile.TemporaryFile("w+", errors="replace") as file, tempfile.NamedTemporaryFile("r", errors="replace") as events:
        flags = [*REPORT_FLAGS[group.report], events.name] if group.report in REPORT_FLAGS else []
        begun = time.monotonic()
        process = subprocess.Popen([*prefix, *group.command, *flags], stdout=None if shows_output else file, stderr=subprocess.STDOUT)
        _, status, usage = os.wait4(process.pid, 0)
        file.seek(0)
        output = f"== {group.name} ({usage.ru_utime + usage.ru_stime:.0f} s of CPU time)\n{file.read()}"
        found = (outcomes if group.report == "swift" else pytest_outcomes)(events)
        report = Report(group.name, found, output, time.monotonic() - begun)
    if group.report == "exit" and status == 0:
        report.outcomes.append(Outcome(group.name, "passed"))
    if not report.outcomes and group.report != "exit":
        report.outcomes.append(Outcome(group.name, "failed", "no test ran"))
    elif status != 0 and not report.tally.failed:
        report.outcomes.append(Outcome(group.name, "failed", f"exit code {os.waitstatus_to_exitcode(status)}"))
    if os.environ.get("COTERIE_TEST_STRICT") == "1":
        report.outcomes = [reject_unexpected_skip(outcome) for outcome in report.outcomes]
    return report


def reasons(report: Report) -> list[str]:
    """The lines of a failed group that say why: its issues, or the end of its output if it crashed, and its failed tests."""
    lines = [line for line in report.output.splitlines()[1:] if line and not line.startswith(("◇", "✔"))]
    first = next((index for index, line in enumerate(lines) if line.startswith("✘") or "Fatal error" in line), None)
    failed = [f"✘ {outcome.name}: {outcome.reason}" for outcome in report.outcomes if outcome.result == "failed"]
    return (lines[-REASON_LINES:] if first is None or len(lines) <= REASON_LINES else lines[first:first + REASON_LINES]) + failed[:REASON_LINES]


def own_network() -> list[str]:
    """The prefix that gives a command a network of its own; empty if this user may not make one."""
    return OWN_NETWORK if subprocess.run([*OWN_NETWORK, "true"], capture_output=True, timeout=60, check=False).returncode == 0 else []


def run_groups(groups: Iterable[Group], progress: Path | None = None) -> list[Report]:
    """Adds the name of each group that passes to `progress`. The iterable may block, while the groups that it has given already run."""
    print(f"== Running the tests. Their whole output goes to {LOG}.", flush=True)
    reports: list[Report] = []
    lock, ports = threading.Lock(), threading.Lock()
    is_ending = threading.Event()
    prefix = own_network()
    workers = 2 * min(len(os.sched_getaffinity(0)), 8)

    def run_and_print(group: Group) -> None:
        # In one network, clusters would take each other's ports. Unit tests bind port 0.
        with contextlib.nullcontext() if prefix or group.is_unit_test else ports:
            if is_ending.is_set():
                return
            report = run(group, prefix, shows_output=False)
        count = len(report.outcomes)
        with lock:
            reports.append(report)
            if progress and not report.tally.failed:
                with progress.open("a") as file:
                    print(group.name, file=file)
            print(report.output, file=log, flush=True)
            print(f"{'✘' if report.tally.failed else '✔'} [{len(reports)}] {group.name}: {count} test{'s' * (count != 1)}, {report.seconds:.0f} s",
                  *(f"➜ {outcome.reason}" for outcome in report.outcomes if outcome.result == "skipped"), sep="\n    ", flush=True)

    with LOG.open("w") as log, concurrent.futures.ThreadPoolExecutor(workers) as pool:
        try:
            for done in [pool.submit(run_and_print, group) for group in groups]:
                done.result()
        finally:
            is_ending.set()
            pool.shutdown(cancel_futures=True)
    return reports


def await_build(status: TextIO) -> None:
    """Reads the pipe on which scripts/test says `built` if the Swift tests have compiled."""
    if is_compiling := not select.select([status], [], [], 1)[0]:
        print(f"== The Swift tests start when they have compiled. The compiler's output goes to {BUILD_LOG}.", flush=True)
    begun = time.monotonic()
    if status.read().strip() != "built":
        lines = BUILD_LOG.read_text(errors="replace").splitlines()
        errors = list(dict.fromkeys(line for line in lines if "error:" in line))
        raise OSError("the tests do not compile:\n" + "\n".join(errors[:REASON_LINES] or lines[-REASON_LINES:]))
    if is_compiling:
        print(f"== The Swift tests have compiled after {time.monotonic() - begun:.0f} s.", flush=True)


def usual_swift_groups(program: list[str]) -> list[Group]:
    if not (groups := swift_groups(program)):
        raise OSError("it lists no tests")
    return [group for group in groups if os.environ.get("COTERIE_BULK_SEEDS") or not group.name.startswith(BULK_SUITE)]


def every_group(program: list[str], build_status: Path) -> Iterator[Group]:
    """Those that need no compiler come first."""
    programs = os.environ["COTERIE_BINARIES"]
    yield from script_groups(programs)
    with build_status.open() as status:
        await_build(status)
    yield differential_group(programs)
    yield from usual_swift_groups(program)


def run_scope(program: list[str], progress: Path, build_status: Path) -> list[Report]:
    """Runs the groups that have not passed yet, and says what it has left out. scripts/test describes the file `progress`."""
    scope, *passed = progress.read_text().splitlines()
    groups = (group for group in every_group(program, build_status) if scope == "all" or group.is_everyday)
    reports = run_groups((group for group in groups if group.name not in passed), progress)
    if passed:
        print(f"== Not repeated: {len(passed)} groups that had passed.")
    if scope != "all":
        files = Counter(Path(group.name).parent for group in script_groups("") if not group.is_everyday)
        counts = "".join(f"{count} files of {folder}, " for folder, count in files.items())
        print(f"== Left out: {counts}Tests/IntegrationTests and the differential test. To add them: scripts/test --all --failed")
    print("== Bulk seeds, packages and the manual are left to scripts/check release, and the long tests to scripts/check soak.")
    return reports


def run_selection(program: list[str], options: argparse.Namespace) -> list[Report]:
    words = [word for flag in ("filter", "skip") for pattern in getattr(options, flag) for word in (f"--{flag}", pattern)]
    targets = options.only
    if options.quick:
        if not words and not targets:
            return run_groups(quick_groups(program))
        targets = targets or [line.partition(".")[0] for line in entries(QUICK)]
    groups = usual_swift_groups(program)
    # The program of the release build may have more targets than were asked for.
    others = {group.name.partition(".")[0] for group in groups} - set(targets) if targets else set()
    if not words:
        return run_groups(group for group in groups if group.name.partition(".")[0] not in others)
    words += [word for target in sorted(others) for word in ("--skip", rf"^{target}\.")]
    return [run(Group("the selection", program + words, "swift"), own_network(), shows_output=True)]


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/test")
    parser.add_argument("program")
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--progress", type=Path)
    parser.add_argument("--build-status", type=Path)
    for flag in ("--only", "--filter", "--skip"):
        parser.add_argument(flag, action="append", default=[])
    options = parser.parse_args()
    begun = time.monotonic()
    # In a background job, the programs under test would inherit an ignored SIGINT, and tests would wait for their deadlines.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    LOG.parent.mkdir(exist_ok=True)
    program = [options.program, "--testing-library", "swift-testing"]
    os.environ.setdefault("COTERIE_BINARIES", str(Path(options.program).parent))
    try:
        reports = run_scope(program, options.progress, options.build_status) if options.progress else run_selection(program, options)
    except (OSError, subprocess.SubprocessError) as error:
        reports = [Report("the test program", [Outcome(options.program, "failed", str(error))], "")]
    except KeyboardInterrupt:
        print("== Interrupted." + " To continue: scripts/test --failed" * bool(options.progress))
        return 130
    # At the end, because a terminal and the log of CI show only the last lines.
    for report in reports:
        if report.tally.failed:
            print(f"== Why {report.group} failed", *reasons(report), "", sep="\n")
    total = sum((report.tally for report in reports), Tally())
    if options.progress:
        total.save(Path())
        if total.failed:
            print("== To repeat only what has failed: scripts/test --failed")
    print(f"== The tests took {time.monotonic() - begun:.0f} s\n{total}")
    return 1 if total.failed else 0


if __name__ == "__main__":
    sys.exit(main())
