"""Runs all tests for scripts/test: several groups at the same time, each in a process of its own.

The integration tests mostly wait for the processes that they start, so one after another they would leave the machine idle. With root, each
group has a network namespace with nothing but a loopback interface: no group takes a port of another, and no test reaches other hosts.
"""

import concurrent.futures
import os
import re
import subprocess
import sys
import tempfile
import time

OWN_NETWORK = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
INTEGRATION = "IntegrationTests."
LOG = ".build/test.log"
REASON_LINES = 40


def groups(program):
    """The beginnings of the tests' names: one for each target, or for each suite of the two targets that take longest."""
    names = subprocess.run([*program, "--list-tests"], check=True, capture_output=True, text=True).stdout.splitlines()
    found = {re.match(rf"{re.escape(INTEGRATION)}(Integration/)?\w+\W|NodeCoreTests\.\w+\W|\w+\.", name).group() for name in names}
    # The targets first: their simulations take longest, and shall not run alone at the end.
    return sorted(found, key=lambda group: (group.startswith(INTEGRATION), group))


def run(command, group):
    """Returns whether the group has passed, the number of its tests, and its output."""
    # A file, because the end of a pipe would not come as long as a process lives that a failed test has left.
    with tempfile.TemporaryFile("w+", errors="replace") as file:
        process = subprocess.Popen([*command, "--no-parallel", "--filter", "^" + re.escape(group)], stdout=file, stderr=subprocess.STDOUT)
        _, status, usage = os.wait4(process.pid, 0)
        file.seek(0)
        output = file.read()
    summary = re.search(r"Test run with (\d+) tests?", output)
    count = int(summary.group(1)) if summary else 0
    return status == 0 and count > 0, count, f"== {group[:-1]} ({usage.ru_utime + usage.ru_stime:.0f} s of processor time)\n{output}"


def reasons(output):
    """The lines of a failed group that say why: its issues, or the end of its output if it crashed."""
    lines = [line for line in output.splitlines()[1:] if line and not line.startswith(("◇", "✔"))]
    first = next((index for index, line in enumerate(lines) if line.startswith("✘") or "Fatal error" in line), None)
    return lines[-REASON_LINES:] if first is None else lines[first:first + REASON_LINES]


def main():
    program = [sys.argv[1], "--testing-library", "swift-testing"]
    is_isolated = subprocess.run([*OWN_NETWORK, "true"], capture_output=True).returncode == 0
    command = OWN_NETWORK + program if is_isolated else program
    processors = min(len(os.sched_getaffinity(0)), 8)
    begun, total, failed = time.monotonic(), 0, {}
    print(f"== Running the tests. Their whole output goes to {LOG}.", flush=True)
    with open(LOG, "w") as log, concurrent.futures.ThreadPoolExecutor(2 * processors if is_isolated else 1) as pool:
        runs = {pool.submit(run, command, group): group for group in groups(program)}
        try:
            for number, done in enumerate(concurrent.futures.as_completed(runs), 1):
                has_passed, count, output = done.result()
                print(output, file=log, flush=True)
                print(f"{'✔' if has_passed else '✘'} [{number}/{len(runs)}] {runs[done][:-1]}: {count} test{'' if count == 1 else 's'}",
                      *re.findall(r"^➜ .* skipped.*", output, re.MULTILINE), sep="\n    ", flush=True)
                total += count
                if not has_passed:
                    failed[runs[done][:-1]] = reasons(output)
        except KeyboardInterrupt:
            for pending in runs:
                pending.cancel()
            sys.exit(130)
    # At the end, because a terminal and the log of CI show only the last lines.
    for group, lines in failed.items():
        print(f"== Why {group} failed", *lines, "", sep="\n")
    summary = f"Test run with {total} tests in {len(runs)} groups {'failed' if failed else 'passed'} after {time.monotonic() - begun:.0f} seconds"
    print(f"✘ {summary}: {', '.join(failed)}." if failed else f"✔ {summary}.")
    sys.exit(1 if failed or not runs else 0)


if __name__ == "__main__":
    main()
