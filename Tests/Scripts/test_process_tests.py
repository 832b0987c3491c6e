"""scripts/test-python, and the isolation, deadlines and cleanup that Tests/Processes/conftest.py gives each test."""

import os
import shutil
import signal
import subprocess
import sys
import textwrap
from pathlib import Path
from xml.etree import ElementTree

import pytest
from cluster import REPOSITORY, until

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="tests of real processes need root")
HEADER = "import os, signal, subprocess, time\nfrom pathlib import Path\nimport pytest\n"
#: Leaves a process that no signal to a group reaches, and waits.
WAITS = """
def test_waits():
    try:
        Path("orphan").write_text(subprocess.check_output("setsid sleep 600 >/dev/null & echo $!", shell=True, text=True))
        time.sleep(600)
    finally:
        Path("cleaned").touch()

def test_later(): Path("later").touch()
"""


@pytest.fixture(autouse=True)
def repository(tmp_path, monkeypatch):
    """A copy of the runner and its settings, without tests."""
    monkeypatch.chdir(tmp_path)
    # The plugins of other packages take longer to load than these tests take to run.
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    for folder in ("scripts/lib", "Tests/Processes", "Tests/Scripts", "clients/python/tests"):
        Path(folder).mkdir(parents=True)
    for name in ("scripts/lib/run_pytest.py", "scripts/lib/cluster.py", "scripts/lib/hosts.py", "scripts/lib/releases.py", "Tests/pytest.ini",
                 "Tests/Processes/conftest.py"):
        shutil.copy(REPOSITORY / name, name)


def write(text, path="Tests/Processes/test_it.py"):
    Path(path).write_text(HEADER + textwrap.dedent(text))


def start(*words):
    return subprocess.Popen(["env", "--default-signal", sys.executable, "scripts/lib/run_pytest.py", *words, "--junit-xml", "report.xml"])


def run(*words):
    """The exit code, and for each test the text of its failure or skip."""
    code = start(*words).wait(120)
    return code, {case.get("name"): "".join(case.itertext()) for case in ElementTree.parse("report.xml").iter("testcase")}


def has_cleaned_up():
    return Path("cleaned").exists() and not Path("/proc", Path("orphan").read_text().strip()).exists()


def test_without_a_path_all_folders_run_into_one_report():
    write("def test_script(): assert Path('Tests').exists()\n@pytest.mark.long\ndef test_long(): pass", "Tests/Scripts/test_a.py")
    write("def test_client(): assert Path.cwd().name == 'python'\ndef test_wrong(): assert 0", "clients/python/tests/test_b.py")
    code, tests = run()
    assert (code, {name: bool(failure) for name, failure in tests.items()}) == (1, {"test_script": False, "test_client": False, "test_wrong": True})
    assert run("-m", "long") == (0, {"test_long": ""})
    assert run("clients/python/tests/test_b.py::test_client") == (0, {"test_client": ""})
    assert run("-k", "typo") == (5, {})
    assert start("tests/test_b.py").wait(120) == 2


def test_without_root_they_are_skipped():
    write("os.geteuid = lambda: 1000\ndef test_it(): assert 0")
    code, tests = run("Tests/Processes")
    assert code == 0 and "need root" in tests["test_it"]


@needs_root
def test_each_has_its_own_network_and_the_usual_report():
    write("""
        def test_first(): subprocess.run("ip link add mine type bridge", shell=True, check=True)
        def test_second(): test_first()
        def test_fails(): assert 6 * 7 == 43
        def test_crashes(): os.kill(os.getpid(), signal.SIGKILL)
        def test_last(): pass
        """)
    code, tests = run("Tests/Processes")
    assert (code, [name for name, failure in tests.items() if not failure]) == (1, ["test_first", "test_second", "test_last"])
    assert "assert (6 * 7) == 43" in tests["test_fails"]
    assert "SIGKILL" in tests["test_crashes"]


@needs_root
def test_a_deadline_fails_a_test_and_cleans_up():
    # The test makes its deadline pass as soon as it is ready.
    write("@pytest.mark.deadline(77)" + WAITS.replace("time.sleep(600)", "assert 0 < signal.alarm(1) <= 77; time.sleep(600)"))
    code, tests = run("Tests/Processes")
    assert (code, tests["test_later"]) == (1, "")
    assert "no end within 77 s" in tests["test_waits"] and "time.sleep(600)" in tests["test_waits"]
    assert has_cleaned_up()


@needs_root
@pytest.mark.parametrize(("number", "words"), [(signal.SIGTERM, ["Tests/Processes"]), (signal.SIGHUP, [])])
def test_an_interrupt_cleans_up_and_starts_no_other_test(number, words):
    write(WAITS)
    with start(*words) as process:
        try:
            until("the test waits", Path("orphan").read_text)
        finally:
            process.send_signal(number)
        assert process.wait(120) != 0
    assert has_cleaned_up() and not Path("later").exists()
