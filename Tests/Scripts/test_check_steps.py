"""The release check and the soak, with stand-ins for their steps."""

import os
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from checks import release, soak
from checks.steps import BUILDS, PASSED, Step, run_steps, select
from cluster import REPOSITORY, until

LIBRARY = {"PYTHONPATH": str(REPOSITORY / "scripts/lib")}
LOGS = Path(".build/logs")


@pytest.fixture(autouse=True)
def repository(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("out").mkdir()


@pytest.fixture
def run(capsys):
    """Returns the results in the table, after comparing them with the exit code."""
    def run(steps, jobs=1):
        code = run_steps(steps, LOGS, jobs)
        results = [line.split(maxsplit=2)[2].partition(", see")[0] for line in capsys.readouterr().out.splitlines()[-len(steps):]]
        assert code == any(result.startswith("FAILED") for result in results)
        return results

    return run


@pytest.fixture
def interruptible():
    """A shell's background job ignores SIGINT."""
    earlier = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, earlier)


def step(script, minutes=1, needs=(), **settings):
    return Step(f"sh -c '{script}'", minutes, needs, **settings)


def test_it_continues_after_failures(run):
    finds = Step("cat .build/*.deb", 1, needs=())
    steps = {"fails": step("false"), "hangs": step("sleep 600", 0), "no-file": finds, "makes": step("touch .build/a.deb"), "finds": finds}
    assert run(steps) == ["FAILED: exit code 1", "FAILED: no end within 0 minutes", "FAILED: there is no .build/*.deb", PASSED, PASSED]


def test_steps_run_at_once_after_the_package(run):
    steps = {"package": step("mkfifo out/pipe", runs_alone=True), "reads": step("cat out/pipe"), "writes": step("test -p out/pipe && echo > out/pipe")}
    assert run(steps, jobs=2) == [PASSED] * 3


def test_every_run_repeats_a_step_with_a_new_seed(run):
    steps = {"draws": step("echo {seed} >> out/seeds")}
    assert run(steps) + run(steps) == [PASSED] * 2
    assert len({int(seed) for seed in Path("out/seeds").read_text().split()}) == 2


def test_no_step_tests_the_leftovers_of_a_failed_build(run):
    steps = {"package": step("false", runs_alone=True), "user": step("true", needs=("package",)), "other": step("true")}
    assert run(steps) == ["FAILED: exit code 1", "FAILED: not run, because the build package failed", PASSED]


def test_a_pattern_of_mutants_reaches_its_step(run):
    assert run({"mutants": Step("echo --only vote-*", 1)}) == [PASSED]
    assert (LOGS / "mutants.log").read_text() == "--only vote-*\n"


def test_a_part_brings_only_its_own_builds():
    assert list(select(soak.AREAS, ["systems", "fuzz"], ["vm"])) == ["package", "fuzz", "kubernetes"]
    assert list(select(soak.AREAS, ["chaos", "vm"], ["systems", "programs"])) == ["chaos"]


@pytest.mark.parametrize(("part", "groups"), [("long-tests", ["chaos", "test"]), ("tests", ["chaos", "test"]), ("simulation", ["chaos"])])
def test_a_part_installs_its_packages_before_it_runs(monkeypatch, part, groups):
    calls = []
    monkeypatch.setattr("checks.steps.install_packages", calls.append)
    monkeypatch.setattr("checks.steps.run_steps", lambda *_: calls.append("run"))
    monkeypatch.setattr("checks.steps.require_root", lambda: None)
    monkeypatch.setattr(sys, "argv", ["soak", "--only", part])
    soak.main()
    assert calls == [*groups, "run"]


@pytest.mark.parametrize("areas", [release.AREAS, soak.AREAS])
def test_names_are_unique_and_needs_are_builds(areas):
    names = [*BUILDS, *areas, *(name for steps in areas.values() for name in steps)]
    assert len(names) == len(set(names))
    assert {need for steps in areas.values() for real in steps.values() for need in real.needs} == set(BUILDS)


def test_the_release_check_draws_no_seed():
    assert not [real for steps in release.AREAS.values() for real in steps.values() if "{seed}" in real.command]


def check_interrupt():
    # The child sends the interrupt: until it has dropped the inherited trap, it would lose SIGTERM.
    steps = {"waits": step(f'trap "touch out/stopped; exit" TERM; (kill -INT {os.getpid()}; exec sleep 600) & wait'), "later": step("touch out/later")}
    with pytest.raises(KeyboardInterrupt):
        run_steps(steps, LOGS)
    assert sorted(os.listdir("out")) == ["stopped"]


def test_an_interrupt_stops_the_running_steps_and_starts_no_other(interruptible):
    check_interrupt()


def test_an_interrupt_while_a_worker_starts_also_waits_for_its_step(interruptible, monkeypatch):
    start = threading.Thread.start
    reader, writer = socket.socketpair()

    def start_and_await_signal(thread):
        start(thread)
        reader.recv(1)

    with reader, writer:
        reader.settimeout(60)
        writer.setblocking(False)
        monkeypatch.setattr(threading.Thread, "start", start_and_await_signal)
        earlier = signal.set_wakeup_fd(writer.fileno())
        try:
            check_interrupt()
        finally:
            signal.set_wakeup_fd(earlier)


def test_an_interrupt_inside_the_handler_of_another_does_not_hang():
    # The profiler interrupts each call that the handler makes.
    program = """
import signal, sys
from cluster import deferred_interrupt
signal.signal(signal.SIGINT, signal.default_int_handler)
with deferred_interrupt():
    sys.setprofile(lambda *_: signal.raise_signal(signal.SIGINT))
    signal.raise_signal(signal.SIGINT)
    sys.setprofile(None)
"""
    ended = subprocess.run([sys.executable, "-c", program], env=os.environ | LIBRARY, capture_output=True, timeout=60, check=False)
    assert ended.returncode == -signal.SIGINT, ended.stderr


@pytest.mark.parametrize(("number", "disposition", "code"), [(signal.SIGTERM, "default", 130), (signal.SIGHUP, "default", 130), (signal.SIGHUP, "ignore", 0)])
def test_a_signal_ends_with_the_table_unless_under_nohup(capfd, number, disposition, code):
    waits = 'trap "touch out/stopped; exit" TERM; touch out/begun; until [ -e out/go ]; do sleep 0.05; done'
    steps = {"first": step("true"), "waits": step(waits), "last": step("true")}
    program = f"from checks.steps import *; import cluster; exit(cluster.run_script(lambda: run_steps({steps}, Path('logs'))))"
    with subprocess.Popen(["env", f"--{disposition}-signal={number.name}", sys.executable, "-c", program], env=os.environ | LIBRARY) as process:
        try:
            until("the step runs", Path("out/begun").exists)
            process.send_signal(number)
            if code:
                until("the step is stopped", Path("out/stopped").exists, 60)
        finally:
            Path("out/go").touch()
        assert process.wait(60) == code
    assert [line.endswith(PASSED) for line in capfd.readouterr().out.splitlines()[-3:]] == [True, not code, not code]
