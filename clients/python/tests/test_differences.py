"""Where a worker differs from one of a process pool, a call gets the same result, fails, or causes a warning."""

import os
import subprocess
import tempfile
import warnings
from pathlib import Path
from typing import Any

import joblib
import numpy
import pytest
from clusters import TIMEOUT, LocalCluster, until, write

import coterie
import coterie.joblib


def test_workers_have_different_process_ids(cluster: coterie.Cluster) -> None:
    def identify(_: object = None) -> tuple[str, int]:
        os.kill(os.getpid(), 0)
        return os.uname().nodename + os.getcwd(), os.getpid()

    def has_seen(count: int) -> bool:
        workers.update(pool.map(identify, range(50), timeout=TIMEOUT))
        return len(workers) == count

    workers: set[tuple[str, int]] = set()
    with coterie.Executor(3, cluster=cluster) as pool:
        until(lambda: has_seen(3))
        assert pool.submit(os._exit, 1).exception(TIMEOUT)
        until(lambda: has_seen(4))
    with coterie.Executor(1, cluster=cluster) as pool:
        workers.add(pool.submit(identify).result(TIMEOUT))
    assert len({pid for _, pid in workers}) == 5


def test_writes_to_shared_arrays_fail_and_copies_are_writable(cluster: coterie.Cluster, installed: dict[str, str], tmp_path: Path) -> None:
    def fill(array: Any) -> Any:
        array[0] = 7
        return array[0]

    mapped = numpy.memmap(tmp_path / "levels", dtype="i4", shape=6, mode="w+")
    names: dict[str, Any] = {"MAPPED": mapped, "PRIVATE": numpy.memmap(tmp_path / "levels", dtype="i4", mode="c"), "fill": fill}
    exec("import multiprocessing, numpy; RAW = numpy.frombuffer(multiprocessing.RawArray('d', 2)); PLAIN = numpy.zeros(2)", names)
    refused = pytest.raises(ValueError, match="read-only .workers get .*return the values")
    with coterie.Executor(1, cluster=cluster, env=installed) as pool, joblib.parallel_config(backend="coterie", executor=pool):
        for name in ("MAPPED", "RAW"):
            assert pool.submit(eval(f"lambda: {name}.sum()", names)).result(TIMEOUT) == 0
            with refused:
                pool.submit(eval(f"lambda: fill({name})", names)).result(TIMEOUT)
        with refused:
            joblib.Parallel()([joblib.delayed(fill)(numpy.asarray(mapped)[2:])])
        assert pool.submit(eval("lambda: fill(PRIVATE) + fill(PLAIN)", names)).result(TIMEOUT) == 14
        assert list(pool.map(fill, [mapped, names["RAW"], numpy.frombuffer(bytes(8))], timeout=TIMEOUT)) == [7] * 3
        assert fill(pool.submit(numpy.frombuffer, bytes(8)).result(TIMEOUT)) == 7
        assert joblib.Parallel()([joblib.delayed(fill)(names["RAW"])]) == [7]


def test_calls_can_rename_in_a_large_project_on_request(cluster: coterie.Cluster, tmp_path: Path) -> None:
    write(tmp_path, {"old/large": "x" * (17 << 20)})
    rename = "__import__('os').rename('old', '/tmp/new') or 'renamed'"
    with coterie.Executor(1, cluster=cluster, workdir=tmp_path) as pool:
        error = pool.submit(eval, rename, {}).exception(TIMEOUT)
    assert isinstance(error, OSError) and "pass copy_files=True" in str(error.__cause__)
    with coterie.Executor(1, cluster=cluster, workdir=tmp_path, copy_files=True) as pool, pytest.warns(Warning, match="old"):
        assert pool.submit(eval, rename, {}).result(TIMEOUT) == "renamed"


def test_calls_that_miss_or_remove_files_are_reported(cluster: coterie.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def report(code: str) -> str:
        pool._dispatcher._warned.clear()  # An executor warns only once.
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            error = pool.submit(exec, f"import glob, os, pathlib, shutil\n{code}", {}).exception(TIMEOUT)
        if isinstance(error, RuntimeError):
            return str(error).replace(f"{tmp_path}/", "")
        return "\n".join(str(each.message).replace(f"{tmp_path}/", "") for each in caught if "not returned" not in str(each.message))

    write(tmp_path, {".gitignore": "data\n*.bin", "data/a/1.txt": "", "in/1.txt": "", "in/2.txt": "", "in/3.bin": "", "old.bin": ""})
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True, timeout=TIMEOUT)
    monkeypatch.chdir(tmp_path)
    failing = ["glob.glob('data/*/*.txt')", "list(pathlib.Path('data').rglob('*.txt'))", "list(os.walk('data'))"]
    missed = {
        "list(pathlib.Path('in').iterdir())": "in/3.bin",
        "os.path.exists('old.bin')": "old.bin",
        "open('old.bin')": "old.bin",
    }
    if os.geteuid() == 0:  # Only a pod has a /tmp of its own.
        failing.append(f"list(pathlib.Path('{tmp_path}/in').glob('1.*'))")
    correct = [
        "glob.glob('in/*.txt'), list(pathlib.Path().glob('i*/*.txt')), os.path.exists('nowhere'), os.path.exists('.git')",
        "import importlib.metadata; list(importlib.metadata.distributions())",
        "os.path.exists('old.bin') or open('old.bin', 'w').close()",
        "os.makedirs('scratch/data'); shutil.rmtree('scratch')",
    ]
    with coterie.Executor(1, cluster=cluster, workdir=".") as pool:
        for code in failing:
            assert report(code).startswith("the call has listed files, and missed "), code
        for code, path in missed.items():
            assert report(code).startswith(f"a call has looked for {path}"), code
        assert list(map(report, correct)) == [""] * len(correct)
        assert report("os.rename('in/1.txt', 'done')").startswith("a call has removed or renamed in/1.txt only in its worker")
        assert report("shutil.rmtree('in')").startswith("a call has removed or renamed in only in its worker")


def test_only_calls_that_list_unshipped_files_fail(local: LocalCluster, tmp_path: Path) -> None:
    write(tmp_path, {"a.dat": "", "inputs.py": "import glob\nALL = glob.glob('*.dat')\ndef double(n): return 2 * n"})
    script = """
        import coterie, glob, inputs, warnings

        def find(n):
            return glob.glob("*.dat") if n % 100 == 99 else n

        with coterie.Executor(1) as pool:
            futures = [pool.submit(find, n) for n in range(300)]
            print([n for n, future in enumerate(futures) if future.exception()])
            with warnings.catch_warnings(record=True) as caught:
                print(pool.submit(inputs.double, 2).result(), len(caught))
        with coterie.Executor(1, initializer=find, initargs=[99]) as pool:
            print([str(pool.submit(int).exception())[:26] for _ in range(2)])
        try:
            coterie.connect().map(find, [99]).values()
        except coterie.JobFailed as error:
            print("the call has listed" in str(error))
        print(coterie.connect().map(find, [99], files=["a.dat"]).values())
    """
    expected = ["[99, 199, 299]", "4 1", str(["the initializer has listed"] * 2), "True", "[['a.dat']]"]
    assert local.script(tmp_path, script).splitlines() == expected


def test_a_durable_call_that_misses_files_fails(cluster: coterie.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def find(pattern: str) -> object:
        return __import__("glob").glob(pattern, recursive=True)

    write(tmp_path, {"data/a/1.csv": ""})
    monkeypatch.chdir(tmp_path)
    job = cluster.map(find, ["data/*/*.csv", "*.csv", "**/*.csv", "data/*/*.txt"], cache=True)
    assert job.values(TIMEOUT, default=0) == [0, [], 0, []]
    write(tmp_path, {"data/a/1.csv": "edited", "data/a/other": ""})
    assert [index for index, text in job.failures(TIMEOUT).items() if "data/a/1.csv, which its worker" in text] == [0, 2]
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # Finished calls keep their values.
        job.retry(find, files=["data"])
    assert job.values(TIMEOUT) == [["data/a/1.csv"], [], ["data/a/1.csv"], []]
    job = cluster.map(abs, [1], initializer=find, initargs=["data/*"])
    assert "the initializer has listed" in job.failures(TIMEOUT)[0]


def test_a_reused_listing_that_misses_files_is_no_value(cluster: coterie.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def submit() -> coterie.Job:
        return cluster.map(lambda pattern: __import__("glob").glob(pattern), ["data/*.csv", "*.txt"], cache=True)

    monkeypatch.chdir(tmp_path)
    assert submit().values(TIMEOUT) == [[], []]
    write(tmp_path, {"data/1.csv": ""})
    job = submit()
    assert job.values(TIMEOUT, default=0) == [0, []]
    write(tmp_path, {"data/1.csv": "edited"})
    assert list(job.failures(TIMEOUT)) == [0]
    assert job.status()["state"] == "succeeded"  # So the new file has not changed the cache's keys.
    for read in (job.values, lambda timeout: list(job.as_completed(timeout))):
        with pytest.raises(RuntimeError, match="has listed files.*submit the map again"):
            read(TIMEOUT)


@pytest.mark.skipif(os.geteuid() != 0, reason="only a pod has a /tmp of its own")
def test_missed_temporary_files_are_reported(cluster: coterie.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder, coterie.Executor(1, cluster=cluster) as pool:
        write(Path(folder), {"a.csv": ""})
        listing = f"import glob; glob.glob('{folder}/*.csv')"
        with warnings.catch_warnings():
            warnings.simplefilter("error")
            pool.submit(os.listdir, "/var/tmp").result(TIMEOUT)
            pool.submit(lambda: exec(compile(listing, "/site-packages/library.py", "exec"), {})).result(TIMEOUT)
        with pytest.raises(RuntimeError, match="has listed files"):
            pool.submit(exec, listing, {}).result(TIMEOUT)
        with pytest.warns(coterie.JobWarning, match="has looked for .*a.csv"):
            assert not pool.submit(os.path.exists, f"{folder}/a.csv").result(TIMEOUT)


def test_a_missed_hidden_file_is_reported(cluster: coterie.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def is_reported(name: str, source: str) -> bool:
        pool._dispatcher._warned.clear()  # An executor warns only once.
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            pool.submit(lambda: exec(compile(f"import os; os.path.exists({name!r})", source, "exec"), {})).result(TIMEOUT)
        return any(f"has looked for {tmp_path / name}" in str(each.message) for each in caught)

    write(tmp_path, dict.fromkeys([".env", ".settings", ".git", ".cache/entry", "inner/.env"], ""))
    names = [".env", ".settings", ".git", ".cache", "inner/.env"]
    monkeypatch.chdir(tmp_path)
    with coterie.Executor(1, cluster=cluster) as pool:
        assert [name for name in names if is_reported(name, "own.py")] == [".env", ".settings"]
        assert [name for name in names if is_reported(name, "/site-packages/library.py")] == [".env"]


def test_a_call_that_removes_a_file_of_out_fails(cluster: coterie.Cluster, tmp_path: Path) -> None:
    write(tmp_path, {"a": ""})
    with coterie.Executor(1, cluster=cluster, workdir=tmp_path, out=tmp_path) as pool:
        with pytest.raises(RuntimeError, match="has removed or renamed"):
            pool.submit(os.remove, "a").result(TIMEOUT)
    assert (tmp_path / "a").exists()


def test_a_file_beside_a_module_is_reported_once(local: LocalCluster, tmp_path: Path) -> None:
    write(
        tmp_path, {"rates.json": "", "lookup.py": "import pathlib\nhas = lambda _: pathlib.Path(__file__).with_name('rates.json').exists()"}
    )
    script = """
        import coterie, os, traceback, warnings, lookup
        warnings.showwarning = lambda message, *_: print(str(message).partition(",")[0])

        with coterie.Executor(1, files=["rates.json"]) as pool:
            print(pool.submit(lambda: (traceback.format_stack(), os.listdir())[1].count("rates.json")).result())
            print([pool.submit(lambda: __import__("lookup").has(0)).result() for _ in range(2)])
    """
    assert local.script(tmp_path, script).splitlines() == ["1", f"a call has looked for {tmp_path}/rates.json", "[False, False]"]


def test_a_relative_path_out_of_the_project_is_reported(cluster: coterie.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path, {"data/a/1.txt": "", "src/inner/main.py": ""})
    monkeypatch.chdir(tmp_path / "src")
    missed = {
        "list(pathlib.Path('../data', 'a').glob('*.txt'))": "data/a/1.txt",
        "os.path.exists('../data/a/1.txt')": "data/a/1.txt",
        "os.chdir('inner'); glob.glob('../../data/*/*')": "data/a/1.txt",
    }
    with coterie.Executor(1, cluster=cluster, workdir=".") as pool:
        pool.submit(os.path.exists, "../nowhere").result(TIMEOUT)
        for code, path in missed.items():
            pool._dispatcher._warned.clear()  # An executor warns only once.
            with warnings.catch_warnings(record=True) as caught:
                warnings.simplefilter("always")
                error = pool.submit(exec, f"import glob, os, pathlib\n{code}", {}).exception(TIMEOUT)
            assert f"{tmp_path / path}, which its worker does not have" in str(error or caught[0].message)


def test_advice_never_replaces_the_clients_file(cluster: coterie.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No audit event says that SQLite has created a file."""

    def create(*names: str) -> None:
        for name in names:
            __import__("sqlite3").connect(name).execute("create table sales (amount)")

    write(tmp_path, {"shop, 2.db": "the user's data", "shipped.db": ""})
    monkeypatch.chdir(tmp_path)
    with coterie.Executor(1, cluster=cluster, files=["shipped.db"]) as pool:
        with pytest.warns(coterie.JobWarning, match=r'"shop, 2.db" .you have your own shop, 2.db, .* files=.$'):
            pool.submit(create, "new.db", "shop, 2.db").result(TIMEOUT)
    with coterie.Executor(1, cluster=cluster, files=["shipped.db"]) as pool, pytest.warns(coterie.JobWarning, match="pass out= to get"):
        pool.submit(create, "new.db", "shipped.db").result(TIMEOUT)
    with pytest.warns(coterie.JobWarning, match="you have your own shop, 2.db"):
        cluster.map(create, ["shop, 2.db"], max_workers=1).values(TIMEOUT)
