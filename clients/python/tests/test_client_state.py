"""State of the client that a process pool's workers would have: globals of modules, files, and settings of the process."""

import fcntl
import os
import shutil
import subprocess
import time
from pathlib import Path

import cloudpickle
import pytest
from clusters import TIMEOUT, LocalCluster, write
from test_process_pool import compare
from test_worker import batch, run, values

import coterie
from coterie._files._archive import stamp
from coterie._files._written import Output
from coterie._protocol import File
from coterie._shipping._changes import MissedEdits
from coterie._shipping._environment import Environment

_CONFIG = """
import json, os
RATE, TABLE, OTHER, ROOT, PID = 1, {"rate": 1}, dict(rate=1), None, None

class Options:
    rate = 1

def load(path):
    global RATE, NEW
    with open(path) as file:
        TABLE.update(json.load(file))
    RATE = NEW = Options.rate = OTHER["rate"] = TABLE["rate"]

def locate():
    global ROOT
    ROOT = __file__

def pid():
    global PID
    if PID is None:
        PID = os.getpid()
    return PID

def report(_=None):
    return RATE, TABLE, OTHER, NEW, Options.rate, ROOT == __file__

locate()
"""


def test_what_a_loader_has_stored_reaches_workers_and_the_cache(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"config.py": _CONFIG})
    script = """
        import config, coterie, logging, pathlib
        logging.disable()  # A miss is explained.
        for rate in (5, 6, 6):
            pathlib.Path("rates.json").write_text('{"rate": %d}' % rate)
            config.load("rates.json")
            job = coterie.connect().map(config.report, [0], cache=True, max_workers=1)
            print(job.values() == [config.report()], job.status()["reused"])
        with coterie.Executor(1) as pool:
            print(config.pid() != pool.submit(config.pid).result(), pool.submit(config.report).result() == config.report())
    """
    assert local.script(tmp_path, script).splitlines() == ["True 0", "True 0", "True 1", "True True"]


def test_shipped_files_are_renewed(cluster: coterie.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def read() -> tuple[dict[str, str], str]:
        return {path.name: path.read_text() for path in Path().glob("*.txt")}, os.environ["COTERIE_JOB"]

    def read_slowly(_: int) -> str:
        time.sleep(0.1)  # So that both workers get calls.
        return Path("a.txt").read_text()

    write(tmp_path, {"project/a.txt": "old", "b.txt": "old"})
    project = tmp_path / "project"
    monkeypatch.chdir(tmp_path)
    with coterie.Executor(2, cluster=cluster, workdir=project, files=["b.txt"], out=project) as pool:
        monkeypatch.chdir(project)
        first = pool.submit(read).result(TIMEOUT)
        write(project, {"run.log": "noise"})
        assert pool.submit(read).result(TIMEOUT) == first
        write(tmp_path, {"b.txt": "newer", "project/c.txt": "added"})
        assert pool.submit(read).result(TIMEOUT)[0] == {"a.txt": "old", "b.txt": "newer", "c.txt": "added"}
        for text in ("today", "tomorrow"):
            pool.submit(Path("a.txt").write_text, text).result(TIMEOUT)
            assert set(pool.map(read_slowly, range(4), timeout=TIMEOUT)) == {text}


@pytest.mark.parametrize("name", ["input.txt", "shop/input.txt"])
def test_an_edit_that_running_workers_miss_is_named(name: str, local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"shop/__init__.py": "", "input.txt": "old", "shop/input.txt": "old"})
    script = f"""
        import coterie, pathlib, time, warnings, shop

        with warnings.catch_warnings(record=True) as caught:
            with coterie.Executor(2, files=["input.txt"]) as pool:
                pool.submit(lambda: (shop, time.sleep(600)))
                pathlib.Path({name!r}).write_text("newer")
                while not caught:
                    pool.submit(int).cancel()
                    time.sleep(0.01)
                pool.terminate_workers()
        print(*(each.message for each in caught), sep="\\n")
    """
    (warning,) = local.script(tmp_path, script).splitlines()
    assert warning.startswith(f"{tmp_path / name} was edited while calls were running")


def test_a_call_that_reads_a_file_without_an_earlier_edit_fails(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"input.txt": "old", "other.txt": "old"})
    script = """
        import coterie, pathlib, time, warnings

        warnings.simplefilter("ignore", coterie.JobWarning)
        with coterie.Executor(2, files=["input.txt", "other.txt"]) as pool:
            pool.submit(time.sleep, 600)
            read = lambda name: pool.submit(pathlib.Path(name).read_text)
            print(read("input.txt").result())
            pathlib.Path("input.txt").write_text("newer")
            print(read("other.txt").result(), "as it was before your edit" in str(read("input.txt").exception()))
            pool.terminate_workers()
    """
    assert local.script(tmp_path, script).splitlines() == ["old", "old True"]


def test_files_that_calls_return_are_no_missed_edits(tmp_path: Path) -> None:
    write(tmp_path, {"result": "old", "input": "old"})
    stamps, output = {path: stamp(path) for path in sorted(tmp_path.iterdir(), reverse=True)}, Output(tmp_path)
    edits = MissedEdits(lambda: stamps, output.has_written)
    output.write([File("result", False, b"old and new")], "worker")
    edits.note_call()
    assert edits.notes(is_last=True) == []
    write(tmp_path, {"input": "newer"})
    assert edits.notes(is_last=True) == [], "no call has followed the edit"
    edits.note_call()
    assert [note.split()[0] for note in edits.notes(is_last=True)] == [str(tmp_path / "input")]


def test_the_cache_notices_files_at_absolute_paths(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"a": "1", "b": "1", "table/c": "1"})
    script = """
        import coterie, logging, pathlib
        logging.disable()  # A miss is explained.
        HERE = pathlib.Path(__file__).parent
        TABLE = HERE / "table"

        def reused(function, items):
            job = coterie.connect().map(function, items, cache=True, max_workers=1)
            job.values()
            return job.status()["reused"]

        for edited in ("a", "a", "table/c"):
            with open(edited, "a") as file:
                file.write("more")
            print(reused(lambda path: TABLE.name, [HERE / "a", str(HERE / "b")]), reused(lambda _: len(__file__), [0]))
    """
    assert local.script(tmp_path, script).splitlines() == ["0 0", "1 0", "0 0"]


def test_here_is_the_directory_at_the_first_call(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    environment = Environment({"here": True}, returns_files=False)
    monkeypatch.chdir(tmp_path)
    environment.begin()
    assert environment.fields["here"] == environment._start.here == str(tmp_path.resolve())
    assert str(environment.fields["hereIdentity"]).startswith(f"{tmp_path.stat().st_ino}:")


def test_a_file_that_the_worker_did_not_have_is_kept(tmp_path: Path) -> None:
    write(tmp_path, {"a/log.csv": "header", "same": "x", "shipped": "old", "other": "old"})
    output = Output(tmp_path)
    output.folders({"shipped": tmp_path / "shipped"})
    assert output.write([File("same", False, b"x"), File("shipped", False, b"new")], "a") == []
    notes = output.write([File("a/log.csv", False, b"row"), File("other", False, b"new")], "a")
    assert len(notes) == 1 and "log.csv without having its content" in notes[0]
    assert output.write([File("a/log.csv", False, b"again")], "a") == []
    kept = {path.name: path.read_text() for path in tmp_path.glob(".coterie-replaced/*/**/*") if path.is_file()}
    assert kept == {"log.csv": "header", "other": "old"}


def test_a_shipped_file_that_was_edited_stays(tmp_path: Path) -> None:
    write(tmp_path, {"edited": "old", "private": "old"})
    (tmp_path / "private").chmod(0o600)
    output = Output(tmp_path)
    output.folders({name: tmp_path / name for name in ("edited", "private")})
    (tmp_path / "edited").write_text("later")
    assert output.write([File("edited", False, b"new"), File("private", False, b"new")], "a") == []
    with pytest.raises(coterie.CoterieError, match="was edited after its upload"):
        output.check()
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"edited": "later", "edited.~a~": "new", "private": "new"}
    assert (tmp_path / "private").stat().st_mode & 0o777 == 0o600


def test_time_zone_locale_and_warnings(local: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(local.environment, "TZ", "JST-9")
    monkeypatch.setitem(local.environment, "LC_TIME", "POSIX")
    script = """
        import os, time, warnings

        def report():
            warnings.warn("quiet")
            return time.localtime(0).tm_hour, os.getenv("LC_TIME")

        def run(Pool):
            warnings.filterwarnings("error", "loud")
            warnings.filterwarnings("ignore", "quiet")
            with Pool(1) as pool:
                yield pool.submit(report).result()
                yield repr(pool.submit(warnings.warn, "loud").exception())
    """
    assert compare(local, tmp_path, script) == ["(9, 'POSIX')", "UserWarning('loud')"]


def test_errors_of_numpy(cluster: coterie.Cluster, installed: dict[str, str]) -> None:
    import numpy

    with numpy.errstate(divide="raise"), coterie.Executor(1, cluster=cluster, env=installed) as pool:
        assert isinstance(pool.submit(lambda: numpy.float64(1) / 0).exception(TIMEOUT), FloatingPointError)


def test_a_timeout_kills_a_program_in_another_session(tmp_path: Path) -> None:
    """The program inherits a lock, which the last call can take only when it has ended."""

    def start(command: list[str]) -> None:
        with open("lock", "w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            subprocess.Popen(command, pass_fds=[file.fileno()], start_new_session=True)

    calls = batch(lambda: start(["sleep", "60"])), batch(lambda: time.sleep(3600), call_timeout=0.1)
    replies = run(tmp_path, *calls, batch(lambda: start(["true"]), call_timeout=15))
    assert list(map(values, replies)) == [[None], ["TIMED_OUT"], [None]]


@pytest.mark.parametrize("target", ["vendor", "."])
def test_the_clients_own_state_is_not_the_users(target: str, local: LocalCluster, tmp_path: Path) -> None:
    # This is the layout of `pip install --target`. A warning on stderr fails the script.
    for package in (coterie, cloudpickle):
        shutil.copytree(package.__path__[0], tmp_path / target / package.__name__)
    script = """
        import coterie
        with coterie.Executor(1) as pool:
            for _ in range(2):
                print(sum(pool.map(lambda n: n * n, range(100))))
    """
    assert local.script(tmp_path, script, tmp_path / target) == "328350\n" * 2
