"""Runs a corpus of ordinary jobs, and compares the results with those that the previous release gave. Needs root.

The cases are in Tests/Corpus/cases, the accepted differences in Tests/Corpus/accepted.toml, and the recording in
testdata/releases/COMMIT/corpus.json. docs/internals/development.md describes them.
"""

import argparse
import fnmatch
import os
import sys
import textwrap
import time
from pathlib import Path
from xml.etree import ElementTree

import releases
from cases import Case, Record, load_cases, load_recording, save_recording
from cluster import REPOSITORY, Failure, default_binaries, new_parser, program_directory, require_root, run_script
from judge import Judge, load_accepted, with_difference
from runner import Run, run_cases

QUOTED_STDERR_LINES = 8


def parse_options() -> argparse.Namespace:
    parser = new_parser(__doc__, binaries=False)
    parser.prog = "scripts/check corpus"
    parser.add_argument("patterns", nargs="*", metavar="PATTERN", help="only the cases whose names match, such as 'streams/*'")
    parser.add_argument("--binaries", metavar="DIR", default=default_binaries(), help="the programs (default: $COTERIE_BINARIES, or .build/release)")
    parser.add_argument("--python-client", type=Path, default=REPOSITORY / "clients/python", metavar="DIR",
                        help="another Python client, such as the previous release's")
    parser.add_argument("--parallel", type=int, default=4, metavar="N", help="cases at a time (default 4)")
    parser.add_argument("--verbose", action="store_true", help="print a line for each case, and its warnings")
    parser.add_argument("--junit-xml", type=Path, metavar="FILE", help="write a report with one test for each case")
    parser.add_argument("--record", action="store_true", help="record the new and edited cases; --binaries must name the previous release's programs")
    return parser.parse_args()


def select(cases: dict[str, Case], patterns: list[str]) -> list[Case]:
    for pattern in patterns:
        if not fnmatch.filter(cases, pattern):
            raise Failure(f"no case matches {pattern}; names have the form FILE/TABLE, such as {next(iter(cases))}")
    return [case for name, case in cases.items() if not patterns or any(fnmatch.fnmatch(name, pattern) for pattern in patterns)]


def show(mark: str, title: str, details: list[str]) -> None:
    print(f"{mark} {title}", *(textwrap.indent(text, "    ") for text in details), sep="\n", flush=True)


def stderr_tail(run: Run) -> list[str]:
    return [f"stderr: {line}" for line in run.stderr.splitlines()[-QUOTED_STDERR_LINES:]]


def write_junit(path: Path, problems: dict[str, list[str]]) -> None:
    suite = ElementTree.Element("testsuite")
    for name, texts in sorted(problems.items()):
        test = ElementTree.SubElement(suite, "testcase", classname="corpus", name=name)
        if texts:
            ElementTree.SubElement(test, "failure", message="; ".join(text.partition("\n")[0] for text in texts))
    ElementTree.ElementTree(suite).write(path)


def check(judge: Judge, cases: list[Case], options: argparse.Namespace) -> int:
    begun = time.monotonic()
    problems = {"the recording": judge.recording_problems(), "the accepted differences": judge.stale_entries()}
    for title, texts in problems.items():
        if texts:
            show("✘", title, texts)
    correct = []
    for run in run_cases(cases, program_directory(options.binaries), options.python_client.resolve(), options.parallel):
        name = run.case.name
        problems[name] = judge.breaks(name, run.result)
        if problems[name]:
            show("✘", name, problems[name] + stderr_tail(run))
            continue
        # A listed case may have a result that deserves its warning.
        is_correct = not run.case.fails and not judge.entries(name)
        if is_correct:
            correct.append(run)
        if options.verbose:
            show("✔", f"{name} ({run.seconds:.1f} s)", run.warnings if is_correct else [])
    if correct:
        warning = sorted(run.case.name for run in correct if run.warnings)
        print(f"{len(warning)} of {len(correct)} correct cases warn ({len(warning) / len(correct):.1%})", *warning, sep="\n    ")
    broken = sum(bool(problems[case.name]) for case in cases)
    print(f"{len(cases)} cases in {time.monotonic() - begun:.0f} s against {releases.PREVIOUS}, {broken} with an unlisted difference")
    if options.junit_xml:
        write_junit(options.junit_xml, problems)
    return int(any(problems.values()))


def record(judge: Judge, cases: list[Case], options: argparse.Namespace) -> int:
    """Keeps the records of unchanged cases. Records a result only if two clusters have given it, with the release's own Python client."""
    recording = {name: old for name, old in judge.recording.items() if name in judge.cases and old.digest == judge.cases[name].digest}
    missing = [case for case in cases if case.name not in recording]
    unstable = 0
    if missing:
        arguments = missing, program_directory(options.binaries), releases.export() / "clients/python", options.parallel
        first_runs = {run.case.name: run for run in run_cases(*arguments)}
        for run in run_cases(*arguments):
            name, first = run.case.name, first_runs[run.case.name]
            if run.result != first.result:
                unstable += 1
                show("✘", name, [with_difference("two runs differ", first.result, run.result), *stderr_tail(run)])
                continue
            recording[name] = Record(run.case.digest, run.result)
            if run.result.exit != 0 and not run.case.fails:
                show("➜", f"{name} fails in {releases.PREVIOUS}", stderr_tail(run))
    save_recording(recording)
    print(f"{len(missing) - unstable} cases recorded for {releases.PREVIOUS}, {unstable} unstable, {len(recording)} in all")
    return int(unstable > 0)


def main() -> int:
    options = parse_options()
    judge = Judge(load_cases(), load_recording(), load_accepted())
    cases = select(judge.cases, options.patterns)
    if os.geteuid() != 0 and options.junit_xml:
        options.junit_xml.write_text('<testsuite><testcase classname="corpus" name="all"><skipped message="needs root"/></testcase></testsuite>')
        return 0
    require_root()
    return (record if options.record else check)(judge, cases, options)


if __name__ == "__main__":
    sys.exit(run_script(main))
