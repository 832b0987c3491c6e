"""The release check, with stand-ins for its steps."""

import os
import re
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from checks import release, release_memory
from cluster import REPOSITORY, until

LIBRARY = {"PYTHONPATH": str(REPOSITORY / "scripts/lib")}
PASSED, SKIPPED = "passed", release.SKIPPED


@pytest.fixture(autouse=True)
def repository(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    subprocess.run(["git", "init", "--quiet"], check=True, timeout=60)
    for name, text in {".gitignore": ".build/\nout/\n", "code": "1", "README.md": "1", "docs/guide.md": "1", "out/.keep": ""}.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)
    subprocess.run(["git", "add", "."], check=True, timeout=60)


@pytest.fixture
def run(capsys):
    """Returns the results in the table, after comparing them with the exit code."""
    def run(steps, only=None, jobs=1):
        selected = only or list(steps)
        code = release.run_steps(steps, selected, jobs)
        results = [line.split(maxsplit=2)[2].partition(", see")[0] for line in capsys.readouterr().out.splitlines()[-len(selected):]]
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
    return release.Step(f"sh -c '{script}'", minutes, needs, **settings)


def test_it_continues_after_failures(run):
    finds = release.Step("cat out/*.deb", 1, needs=())
    steps = {"fails": step("false"), "hangs": step("sleep 600", 0), "no-file": finds, "makes": step("touch out/a.deb"), "finds": finds}
    assert run(steps) == ["FAILED: exit code 1", "FAILED: no end within 0 minutes", "FAILED: there is no out/*.deb", PASSED, PASSED]


def test_steps_run_at_once_after_the_package(run):
    steps = {"package": step("mkfifo out/pipe", products=("out/pipe",)), "reads": step("cat out/pipe"), "writes": step("test -p out/pipe && echo > out/pipe")}
    assert run(steps, jobs=2) == [PASSED] * 3


def test_only_failed_steps_are_repeated(run):
    steps = {"good": step("echo {seed} >> out/runs"), "bad": step("test -e out/fixed")}
    assert run(steps) == [PASSED, "FAILED: exit code 1"]
    assert run(steps) == [SKIPPED, "FAILED: exit code 1"]
    Path("out/fixed").touch()
    assert run(steps) == [SKIPPED, PASSED]
    assert re.fullmatch(r"\d+\n", Path("out/runs").read_text())


@pytest.mark.parametrize("change", ["echo 2 > code", "touch new", "rm code", "mv code other", "chmod +x code", "mkdir Tests; touch Tests/input.md",
                                    "truncate -s 9 .build/release-check/one.passed"])
def test_a_change_repeats_a_step(run, change):
    assert run({"one": step("true")}) == [PASSED]
    subprocess.run(change, shell=True, check=True, timeout=60)
    assert run({"one": step("true")}) == [PASSED]


def test_other_arguments_repeat_a_step_but_a_commit_does_not(run):
    assert run({"one": step("true")}) == [PASSED]
    subprocess.run("touch code; git -c user.name=a -c user.email=a@localhost commit -qam a", shell=True, check=True, timeout=60)
    assert run({"one": step("true")}) == [SKIPPED]
    assert run({"one": step("true more")}) == [PASSED]


def test_a_change_to_the_manual_repeats_only_its_readers(run):
    steps = {"readme": step("true", pages=("README.md",)), "guide": step("true", pages=("docs/guide.md",)), "neither": step("true")}
    run(steps)
    Path("docs/guide.md").write_text("2")
    assert run(steps) == [SKIPPED, PASSED, SKIPPED]
    Path("README.md").unlink()
    assert run(steps) == [PASSED, SKIPPED, SKIPPED]


@pytest.mark.parametrize("change", ["rm out/b.deb", "echo other > out/a.deb"])
def test_lost_or_replaced_products_are_made_again(run, change):
    steps = {"package": step("touch out/a.deb out/b.deb", products=("out/[ab].deb",)), "user": step("true", needs=("package",))}
    assert run(steps) == [PASSED, PASSED]
    assert run(steps) == [SKIPPED, SKIPPED]
    subprocess.run(change, shell=True, check=True, timeout=60)
    assert run(steps) == [PASSED, SKIPPED]


def test_a_step_must_make_its_products(run):
    assert run({"package": step("true", products=("out/a.deb",))}) == ["FAILED: it made no out/a.deb"]


def test_a_pass_with_products_of_other_sources_is_not_remembered(run):
    steps = {"package": step("cp code out/program; test ! -e out/broken", products=("out/program",)), "user": step("true", needs=("package",))}
    outdated = "passed, but is not remembered: the step package has not built these sources"
    run(steps)
    Path("code").write_text("2")
    assert run(steps, ["user"]) == [outdated]
    Path("out/broken").touch()
    assert run(steps) == ["FAILED: exit code 1", outdated]
    Path("out/broken").unlink()
    assert run(steps, ["package"]) + run(steps, ["user"]) == [PASSED, PASSED]
    release_memory.forget("user")
    Path("out/program").write_text("of another branch")
    assert run(steps, ["user"]) == [outdated]


@pytest.mark.parametrize("edit", ["echo 2 > code", "printf 2 > code; printf 1 > code; touch -d tomorrow code"])
def test_a_pass_is_not_remembered_if_the_sources_change_meanwhile(run, edit):
    assert run({"one": step(edit)}) == ["passed, but is not remembered: the sources changed meanwhile"]
    assert release_memory.recall("one") is None


def test_the_manual_may_be_edited_during_a_run(run):
    steps = {"package": step("touch out/a", pages=("README.md",), products=("out/a",)), "user": step("echo 2 > README.md", needs=("package",)),
             "later": step("true", needs=("package",))}
    assert run(steps) == [PASSED] * 3
    assert run(steps) == [PASSED, SKIPPED, SKIPPED]


def test_successive_runs_cover_all_mutants_and_repeat_those_that_failed(run):
    names = {f"m{number}" for number in range(25)}
    Path("testdata/mutants").mkdir(parents=True)
    for name in names:
        Path(f"testdata/mutants/{name}.mutant").touch()
    steps = {"mutants": step("echo {mutants} >> out/runs; test -e out/fixed")}
    run(steps)
    Path("out/fixed").touch()
    for number in range(3):
        Path("code").write_text(str(number))
        assert run(steps) == [PASSED]
    failed, *passed = (line.split(",") for line in Path("out/runs").read_text().split())
    assert failed == passed[0]
    assert [len(set(chosen)) for chosen in passed] == [10] * 3
    assert set().union(*passed) == names


def test_the_steps_name_real_pages_and_earlier_steps():
    for index, real in enumerate(release.STEPS.values()):
        assert all((REPOSITORY / page).exists() and release_memory.is_manual(Path(page)) for page in real.pages), real
        assert set(real.needs) <= set(list(release.STEPS)[:index]), real


def check_interrupt():
    # The child sends the interrupt: until it has dropped the inherited trap, it would lose SIGTERM.
    steps = {"waits": step(f'trap "touch out/stopped; exit" TERM; (kill -INT {os.getpid()}; exec sleep 600) & wait'), "later": step("touch out/later")}
    with pytest.raises(KeyboardInterrupt):
        release.run_steps(steps, list(steps))
    assert sorted(os.listdir("out")) == [".keep", "stopped"]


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
def test_it_continues_after_a_signal_and_survives_under_nohup(run, number, disposition, code):
    waits = 'trap "touch out/stopped; exit" TERM; touch out/begun; until [ -e out/go ]; do sleep 0.05; done'
    steps = {"first": step("true"), "waits": step(waits), "last": step("true")}
    program = f"from checks.release import *; import cluster; exit(cluster.run_script(lambda: run_steps({steps}, {list(steps)})))"
    with subprocess.Popen(["env", f"--{disposition}-signal={number.name}", sys.executable, "-c", program], env=os.environ | LIBRARY) as process:
        try:
            until("the step runs", Path("out/begun").exists)
            process.send_signal(number)
            if code:
                until("the step is stopped", Path("out/stopped").exists, 60)
        finally:
            Path("out/go").touch()
        assert process.wait(60) == code
    assert run(steps) == ([SKIPPED, PASSED, PASSED] if code else [SKIPPED] * 3)
