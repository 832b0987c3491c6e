"""Tests of real processes. They need root, and the programs in $COTERIE_BINARIES.

    def test_a_job_runs(new_cluster):
        with new_cluster(1) as cluster:
            assert cluster.client().run("scatter", "--index", "1", "--leaf", "echo hi") == "hi\\n"

A process cannot leave the namespaces that it has entered, so each test runs in a forked child, with its fixtures of every scope.
"""

import contextlib
import ctypes
import os
import pickle
import signal
import subprocess
import tempfile
import time
import traceback
from pathlib import Path

import pytest
import releases
from _pytest.runner import runtestprotocol
from cluster import TIMEOUT, Cluster, default_binaries, deferred_interrupt, interrupt_on_termination, isolate, program_directory

DEADLINE, LONG_DEADLINE = 600, 1800
#: How long a test may clean up after its deadline or an interrupt.
CLEANUP_SECONDS = TIMEOUT + 30
POLL_SECONDS = 0.05
PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36


@pytest.fixture(scope="session")
def programs():
    """The directory of the programs under test."""
    return program_directory(default_binaries())


@pytest.fixture(scope="session")
def previous_programs():
    """The directory of the previous release's programs. They are built once, unless $COTERIE_PREVIOUS names it."""
    return program_directory(directory) if (directory := os.environ.get("COTERIE_PREVIOUS")) else releases.programs()


@pytest.fixture
def new_cluster(programs):
    """Takes the arguments of `Cluster` after the first. The cluster runs during its `with` block, and may be changed before that."""
    with contextlib.ExitStack() as stack:
        def new(*arguments, programs=programs, **settings):
            cluster = Cluster(programs, *arguments, **settings)
            # A test may fail before its `with` block.
            stack.callback(lambda: cluster.cleanup.close())
            return cluster

        yield new


@pytest.fixture(scope="session", autouse=True)
def privileges():
    if os.geteuid() != 0:
        pytest.skip("tests of real processes need root")
    trial = subprocess.run(["unshare", "--mount", "--pid", "--net", "--ipc", "--uts", "--fork", "true"],
                           capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if trial.returncode != 0:
        pytest.skip(f"tests of real processes need namespaces: {trial.stderr.strip()}")


@pytest.fixture(autouse=True)
def own_network():
    """Fixtures of a wider scope run before this one, so they can still download."""
    isolate()


def prctl(option, value):
    if ctypes.CDLL(None, use_errno=True).prctl(option, ctypes.c_ulong(value), 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), f"prctl({option}) failed")


def deadline_of(item):
    if marker := item.get_closest_marker("deadline"):
        return marker.args[0]
    return LONG_DEADLINE if item.get_closest_marker("long") else DEADLINE


def run_child(item, file):
    """Runs the test, and writes its reports to `file`. The first signal fails the test where it is, so that it cleans up as usual."""
    numbers = (signal.SIGALRM, signal.SIGINT, signal.SIGTERM)

    def fail(received, _):
        __tracebackhide__ = True
        # Not SIG_IGN, which the programs that clean up would inherit.
        for number in numbers:
            signal.signal(number, lambda *_: None)
        raise AssertionError(f"no end within {deadline_of(item)} s" if received == signal.SIGALRM else "interrupted")

    # Ctrl-C reaches only the parent, which passes it on. It would otherwise also kill the programs that clean up.
    os.setsid()
    # Stand-in accounts must be able to read what a test writes.
    os.umask(0o022)
    for number in numbers:
        signal.signal(number, fail)
    prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
    signal.alarm(deadline_of(item))
    reports = runtestprotocol(item, log=False)
    pickle.dump([item.config.hook.pytest_report_to_serializable(config=item.config, report=report) for report in reports], file)
    file.flush()


def await_child(child, seconds, interrupts):
    """Returns the child's exit code. It reaps the test's orphans meanwhile, since a zombie would seem to be running."""
    limit = time.monotonic() + seconds + CLEANUP_SECONDS
    while True:
        process, status = os.waitpid(-1, os.WNOHANG)
        if process == child:
            return os.waitstatus_to_exitcode(status)
        if interrupts:
            limit = min(limit, time.monotonic() + CLEANUP_SECONDS)
            os.kill(child, signal.SIGTERM)
        if time.monotonic() > limit:
            os.kill(child, signal.SIGKILL)
        if not process:
            time.sleep(POLL_SECONDS)


def children():
    return set(map(int, Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()))


def kill_orphans(spared):
    """This process is a subreaper, so whatever a test has left running becomes its child."""
    while orphans := children() - spared:
        for orphan in orphans:
            os.kill(orphan, signal.SIGKILL)
        os.wait()


def run_forked(item):
    with tempfile.TemporaryFile() as file, deferred_interrupt() as interrupts:
        earlier_children = children()
        prctl(PR_SET_CHILD_SUBREAPER, 1)
        if (child := os.fork()) == 0:
            try:
                run_child(item, file)
                os._exit(0)
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(1)
        code = await_child(child, deadline_of(item), interrupts)
        kill_orphans(earlier_children)
        prctl(PR_SET_CHILD_SUBREAPER, 0)
        if code == 0 and file.tell():
            file.seek(0)
            return [item.config.hook.pytest_report_from_serializable(config=item.config, data=data) for data in pickle.load(file)]
    reason = f"the test's process ended without a report, with {f'exit code {code}' if code >= 0 else signal.Signals(-code).name}"
    return [pytest.TestReport(item.nodeid, item.location, {}, "failed", reason, "call"),
            pytest.TestReport(item.nodeid, item.location, {}, "passed", None, "teardown")]


def pytest_configure():
    interrupt_on_termination()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item):
    # pytest calls this hook for the tests of other folders too.
    if not item.path.is_relative_to(Path(__file__).parent):
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    for report in run_forked(item):
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True
