"""Runs generated jobs on a three-node cluster and as a serial program, and compares the outcomes. Needs root.

Case N depends only on the seed N. docs/internals/fault-testing.md describes the cases.
"""

import argparse
import concurrent.futures
import importlib
import math
import multiprocessing
import os
import shlex
import sys
import textwrap
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import chains
import cluster
import engine
import faults
import generator
import leaves
import scenarios
from lib.cluster import REPOSITORY, program_directory, run_script
from like_ssh import turn_on
from option_table import BY_NAME, unknown_to
from trial import Trial

AMBIGUOUS_SHARE = 0.1
#: The seeds of a default run include all of `generator.SCHEDULE`, and most oddities.
DEFAULT_CASES = 140
SHORT_SEEDS = sorted({*range(1, 41), *generator.SCHEDULE})


def parse_options():
    parser = argparse.ArgumentParser(prog="scripts/check differential", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=1, help="that of the first case (default 1)")
    parser.add_argument("--cases", type=int, help=f"default {DEFAULT_CASES}, or 50 with --uploads")
    parser.add_argument("--only", type=int, nargs="+", metavar="SEED", help="only these cases")
    parser.add_argument("--short", action="store_true", help=f"only the fixed jobs and {len(SHORT_SEEDS)} cases, with each kind of fault")
    parser.add_argument("--scenarios", action="store_true", help="only the fixed jobs that compare all clients; a default run includes them")
    parser.add_argument("--chains", type=int, metavar="N", help="only so many long chains of jobs, with room and then with a full budget")
    parser.add_argument("--earlier", type=program_directory, metavar="DIR", help="with --chains: these programs store the sources, before an upgrade")
    parser.add_argument("--uploads", action="store_true", help="only large uploads from Python, each with a node killed midway")
    parser.add_argument("--like-ssh", action="store_true", help="the owner's jobs are plain processes of root, as with up --like-ssh")
    parser.add_argument("--programs", type=program_directory, default=str(REPOSITORY / ".build/release"), metavar="DIR")
    parser.add_argument("--python-client", type=Path, default=REPOSITORY / "clients/python", metavar="DIR")
    parser.add_argument("--swift-driver", type=Path, metavar="FILE", help="default: differential-driver among the programs")
    parser.add_argument("--parallel", type=int, default=4, metavar="N", help="cases at a time (default 4)")
    parser.add_argument("--verbose", action="store_true", help="print a line for each case")
    parser.add_argument("--junit-xml", type=Path, metavar="FILE", help="write a report with one test for each client")
    options = parser.parse_args()
    if options.earlier and not options.chains:
        parser.error("--earlier needs --chains")
    if options.like_ssh and options.chains:
        parser.error("--like-ssh does not go with --chains")
    return options


def listing(counter):
    return ", ".join(f"{name} {count}" for name, count in counter.most_common())


def report(trial, options):
    words = ["scripts/check", "differential", "--only", str(trial.seed), *["--uploads"] * options.uploads, *["--like-ssh"] * options.like_ssh]
    for name in ("programs", "python_client", "swift_driver"):
        words += ["--" + name.replace("_", "-"), str(value)] if (value := getattr(options, name)) else []
    title = f"seed {trial.seed}: {trial.client}, {trial.plan.shape}, fault: {trial.fault}" + (f", ambiguous: {trial.ambiguity.reason}" if trial.ambiguity else "")
    if trial.problem:
        print(f"✘ {title}\n" + textwrap.indent(f"{trial.problem}\n{trial.description}repeat: {shlex.join(words)}", "    "), flush=True)
    elif options.verbose:
        print(f"{'➜' if trial.is_skipped else '✔'} {title} ({trial.seconds:.1f} s) {listing(trial.events)}", flush=True)
    return trial


def site_of(options, directory, unknown_options, gates):
    driver = options.swift_driver or options.programs / "differential-driver"
    return cluster.Site(options.programs, directory, options.python_client.resolve(), driver.resolve(), unknown_options, gates,
                        is_like_ssh=options.like_ssh)


def run_chains(options, unknown_options, flags):
    with cluster.running(options.programs, *flags) as (directory, _):
        site = site_of(options, directory, unknown_options, directory)
        # Jobs that run at the same time could rightly be refused for lack of room.
        with concurrent.futures.ProcessPoolExecutor(1 if flags else options.parallel, multiprocessing.get_context("fork")) as pool:
            futures = [pool.submit(chains.run, seed, site, 8, bool(flags)) for seed in range(options.seed, options.seed + options.chains)]
            reports = [future.result() for future in futures]
    sys.exit(report_chains(reports, "with a full budget" if flags else "with room"))


def report_chains(reports, circumstance):
    problems = [problem for report in reports for problem in report.problems]
    print(*problems, f"{sum(bool(report.steps) for report in reports)} chains {circumstance}, {len(problems)} failed", sep="\n")
    return int(bool(problems))


def run_upgraded_chains(options, unknown_options):
    with cluster.running(options.earlier) as (directory, nodes):
        site = site_of(options, directory, unknown_options, directory)
        earlier = replace(site, programs=options.earlier, unknown_options=unknown_to(options.earlier))
        seeds = [seed for seed in range(options.seed, options.seed + options.chains) if chains.is_possible(seed, earlier)]
        with concurrent.futures.ProcessPoolExecutor(options.parallel, multiprocessing.get_context("fork")) as pool:
            begun = list(pool.map(chains.begin_before_upgrade, seeds, [earlier] * len(seeds)))
            cluster.upgrade(nodes, options.programs)
            futures = [pool.submit(chains.end_after_upgrade, chain, source, site) for chain, source in begun]
            return report_chains([future.result() for future in futures], "across an upgrade")


def run_all_chains(options, unknown_options):
    """Each cluster needs a process of its own, for its mounts."""
    codes = []
    for flags in ([], ["--job-storage", "48MiB"]):
        process = multiprocessing.get_context("fork").Process(target=run_chains, args=(options, unknown_options, flags))
        process.start()
        process.join()
        codes.append(process.exitcode)
    return int(any(codes))


def run_trials(options, unknown_options):
    """Returns the trials, and the problems of the scenarios: None if they did not run."""
    count = 0 if options.scenarios else options.cases or (50 if options.uploads else DEFAULT_CASES)
    chosen = SHORT_SEEDS if options.short else options.only
    trials = [Trial(seed, options.uploads) for seed in chosen or range(options.seed, options.seed + count)]
    if count and not chosen:
        print(f"seeds {options.seed} to {options.seed + count - 1}", flush=True)
    with cluster.running(options.programs) as (directory, nodes):
        site = site_of(options, directory, unknown_options, cluster.mount_gates())
        if options.like_ssh:
            turn_on(nodes[0].cluster)
            leaves.RESET_PLACES[0] = '"${TMPDIR:-/tmp}/home"'
        pool = concurrent.futures.ProcessPoolExecutor(options.parallel, multiprocessing.get_context("fork"))
        try:
            has_scenarios = options.scenarios or not (options.cases or options.only or options.uploads) and site.swift_driver.exists()
            fixed = [pool.submit(scenarios.run, name, site) for name in scenarios.SCENARIOS if has_scenarios]
            chained = [pool.submit(chains.run, seed, site) for seed in range(len(chains.CLIENTS)) if has_scenarios]
            futures = [pool.submit(trial.run, site) for trial in trials if trial.fault not in faults.CLUSTER_WIDE]
            done = [report(future.result(), options) for future in concurrent.futures.as_completed(futures)]
            problems = scenarios.problems(*([future.result() for future in group] for group in (fixed, chained)), unknown_options) if fixed else None
        finally:
            pool.shutdown(cancel_futures=True)
        return done + [report(trial.run(site, nodes), options) for trial in trials if trial.fault in faults.CLUSTER_WIDE], problems


def gaps(trials, options, unknown_options):
    """What a default run, or a whole round, has failed to reach."""
    is_whole = options.cases >= generator.ROUND if options.cases else options.seed == 1
    if not is_whole or options.short or options.only or options.scenarios or options.uploads:
        return []
    events = sum((trial.events for trial in trials), Counter())
    missing = {
        "no case has used these options": BY_NAME.keys() - unknown_options - chains.OPTIONS - set().union(*(trial.used for trial in trials)),
        "the engine never made any": {kind for kind in engine.KINDS if not events[kind]},
        "these faults never struck": set(generator.NODE_FAULTS) - {trial.fault for trial in trials if trial.has_struck or trial.is_skipped},
    }
    is_vague = sum(bool(trial.ambiguity) for trial in trials) > math.ceil(AMBIGUOUS_SHARE * len(trials))
    return [f"{text}: {', '.join(sorted(names))}" for text, names in missing.items() if names] + ["more than a tenth of the cases are ambiguous"] * is_vague


def write_junit(path, trials, coverage_problems, scenario_problems):
    suite = ElementTree.Element("testsuite")
    for client in sorted({trial.client for trial in trials}):
        test = ElementTree.SubElement(suite, "testcase", classname="differential", name=client)
        if seeds := sorted(trial.seed for trial in trials if trial.client == client and trial.problem):
            ElementTree.SubElement(test, "failure", message=f"seeds {seeds}; repeat one with: scripts/check differential --only {seeds[0]}")
        elif any(trial.is_skipped for trial in trials if trial.client == client):
            ElementTree.SubElement(test, "skipped", message="differential-driver is not built")
    test = ElementTree.SubElement(suite, "testcase", classname="differential", name="coverage")
    if coverage_problems:
        ElementTree.SubElement(test, "failure", message="; ".join(coverage_problems))
    test = ElementTree.SubElement(suite, "testcase", classname="differential", name="scenarios")
    if scenario_problems is None:
        ElementTree.SubElement(test, "skipped", message="the scenarios need differential-driver, and no --cases")
    elif scenario_problems:
        ElementTree.SubElement(test, "failure", message=f"{scenario_problems[0]}; repeat with: scripts/check differential --scenarios")
    ElementTree.ElementTree(suite).write(path)


def main(options):
    begun = time.monotonic()
    if unknown_options := unknown_to(options.programs):
        print(f"left out, because the programs lack them: {', '.join(sorted(unknown_options))}")
    sys.path.insert(0, str(options.python_client.resolve() / "src"))
    # Once, instead of in each process.
    importlib.import_module("coterie")
    if options.chains:
        return (run_upgraded_chains if options.earlier else run_all_chains)(options, unknown_options)
    trials, scenario_problems = run_trials(options, unknown_options)
    coverage_problems = gaps(trials, options, unknown_options)
    for problem in coverage_problems + (scenario_problems or []):
        print(f"✘ {problem}")
    if scenario_problems is not None:
        print(f"{len(scenarios.SCENARIOS)} scenarios in all clients, {len(scenario_problems)} problems")
    ran = [trial for trial in trials if not trial.is_skipped]
    failed, ambiguous = (sum(bool(getattr(trial, name)) for trial in ran) for name in ("problem", "ambiguity"))
    print("clients:", listing(Counter(trial.client for trial in ran)))
    print("shapes:", listing(Counter(trial.plan.shape for trial in ran)) + f"; up to {max((trial.most_shards for trial in ran), default=0)} shards")
    print("faults that struck:", listing(Counter(trial.fault for trial in ran if trial.has_struck)) or "none")
    print("in the engine:", listing(sum((trial.events for trial in ran), Counter())) or "nothing")
    if len(ran) < len(trials):
        print(f"{len(trials) - len(ran)} Swift cases were skipped (scripts/build-release differential-driver)")
    print(f"{len(ran)} cases in {time.monotonic() - begun:.0f} s, {ambiguous} ambiguous, {failed} failed")
    if options.junit_xml:
        write_junit(options.junit_xml, trials, coverage_problems, scenario_problems)
    return int(bool(failed or coverage_problems or scenario_problems))


if __name__ == "__main__":
    OPTIONS = parse_options()
    if os.geteuid() != 0 and OPTIONS.junit_xml:
        OPTIONS.junit_xml.write_text('<testsuite><testcase classname="differential" name="all"><skipped message="needs root"/></testcase></testsuite>')
        sys.exit()
    sys.exit(run_script(lambda: main(OPTIONS)))
