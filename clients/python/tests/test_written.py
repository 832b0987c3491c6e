"""Files that calls write."""

import os
import tempfile
from pathlib import Path

import pytest
from clusters import TIMEOUT, LocalCluster, write

import coterie
from coterie._files._written import Output
from coterie._pools import _dispatcher
from coterie._protocol import File


def test_files_are_there_when_the_result_is(cluster: coterie.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def save(name: str, text: str) -> None:
        Path(name).write_text(text)

    write(tmp_path, {"project/input": "shipped", "out/made before/kept": "old"})
    out = tmp_path / "out"
    with coterie.Executor(1, cluster=cluster, workdir=tmp_path / "project", out=out) as pool:
        for text in ("one", "two"):
            pool.submit(save, "made before/ü", text).result(TIMEOUT)
            assert (out / "made before/ü").read_text() == text
        assert pool.submit(lambda: (os.system("mkdir a; echo true >a/run; chmod +x a/run"), os._exit(1))).exception(TIMEOUT)
        assert os.access(out / "a/run", os.X_OK)
        write(out, {"blocked": ""})
        assert isinstance(pool.submit(os.system, "mkdir blocked; touch blocked/file").exception(TIMEOUT), OSError)
        monkeypatch.setattr(_dispatcher, "REPLY_BYTES", 70_000)  # Too little for the files of a batch.
        list(pool.map(lambda size: save(f"{size}.bin", "x" * size), [*range(20), *range(20_000, 20_010), 60_000], timeout=TIMEOUT))
    assert {path.stat().st_size == int(path.stem) for path in out.glob("*.bin")} == {True} and len(list(out.glob("*.bin"))) == 31
    assert (out / "made before/kept").exists() and not (out / "input").exists()


def test_what_several_workers_write_is_kept(tmp_path: Path) -> None:
    output = Output(tmp_path / "out")
    assert output.write([File("log", False, b"a1"), File("same", False, b"x")], "a") + output.write([File("same", False, b"x")], "b") == []
    assert "several workers have written" in output.write([File("log", False, b"b1")], "b")[0]
    assert output.write([File("log", False, b"a1 a2")], "a") == []
    found = {path.name: path.read_text() for path in (tmp_path / "out").iterdir()}
    assert found == {"same": "x", "log": "a1 a2", "log.~b~": "b1"}
    with pytest.raises(ValueError, match="not within"):
        output.write([File("../beside", False, b"")], "a")


@pytest.mark.skipif(os.geteuid() != 0, reason="only a pod has a /tmp of its own")
def test_files_at_the_clients_absolute_paths(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import coterie, pathlib, warnings
        warnings.showwarning = lambda message, *_: print(str(message).replace(str(HERE), "HERE").partition(",")[0])
        HERE, OUT = pathlib.Path(__file__).parent, pathlib.Path("results").resolve()

        def save(path):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(path.name)

        with coterie.Executor(1, out="results") as pool:
            list(pool.map(save, [OUT / "a", OUT / "b/c"]))
            print((OUT / "a").read_text(), (OUT / "b/c").read_text())
            list(pool.map(save, [HERE / "d", HERE / "e"]))
        coterie.connect().map(save, [OUT / "f"]).values()
    """
    assert local.script(tmp_path, script).splitlines() == ["a c", *["calls wrote files into their node's own HERE"] * 2]


@pytest.mark.skipif(os.geteuid() != 0, reason="only a pod has a /tmp of its own")
def test_files_left_in_tmp_are_named_once(cluster: coterie.Cluster) -> None:
    def tidy() -> None:
        with tempfile.TemporaryDirectory(dir="/tmp") as directory:
            Path(directory, "gone").touch()

    with coterie.Executor(1, cluster=cluster) as pool:
        pool.submit(tidy).result(TIMEOUT)
        with pytest.warns(coterie.JobWarning, match="only their worker has: /tmp/out.csv "):
            pool.submit(Path("/tmp/out.csv").write_text, "x").result(TIMEOUT)
        pool.submit(Path("/tmp/more.csv").write_text, "x").result(TIMEOUT)
    with pytest.warns(coterie.JobWarning, match="/tmp/a/b "):
        cluster.map(os.system, ["mkdir /tmp/a; touch /tmp/a/b"]).values(TIMEOUT)


def test_work_that_outlives_its_call_is_named(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import concurrent.futures, coterie, multiprocessing.util, os, threading, time, warnings

        def tidy():
            global THREADS
            THREADS = concurrent.futures.ThreadPoolExecutor(2)
            list(THREADS.map(abs, range(4)))
            threading.Thread(target=time.sleep, args=[1000], daemon=True).start()

        def leave_thread():
            threading.Thread(target=time.sleep, args=[1000]).start()

        def leave_handler():
            multiprocessing.util.Finalize(None, os.getcwd, exitpriority=0)

        warnings.showwarning = lambda message, *_: print(str(message).split(",")[0])
        with coterie.Executor(1, out="results") as pool:
            for function in tidy, tidy, leave_thread, leave_thread, leave_handler:
                pool.submit(function).result()
                print(function.__name__)
    """
    assert local.script(tmp_path, script).splitlines() == [
        "tidy",
        "tidy",
        "a thread is still running after its call",
        "leave_thread",
        "leave_thread",
        "a worker has registered a Finalize handler",
        "leave_handler",
    ]


def test_files_that_stay_open_are_whole_or_named(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import atexit, coterie, gzip, multiprocessing, os, pathlib, warnings, zipfile

        def start(folder):
            global ROWS, RAW, PACKED, ARCHIVE, READ
            os.chdir(folder)
            pathlib.Path("read").write_text("x")
            ROWS, RAW, READ = open("rows.txt", "w"), open("rows.bin", "wb"), open("read", "rb")
            PACKED, ARCHIVE = gzip.open("rows.gz", "wt"), zipfile.ZipFile("rows.zip", "w")
            for file in ROWS, RAW, PACKED, ARCHIVE:
                atexit.register(file.close)

        def save(number):
            global ROWS
            if number == 50:
                ROWS.close()
                ROWS = open("rows.txt", "a")
            print(number, file=ROWS)
            print(number, file=PACKED)
            RAW.write(bytes([number]))

        if __name__ == "__main__":
            warnings.showwarning = lambda message, *_: print(*str(message).split()[:4])
            context = multiprocessing.get_context("spawn")
            os.mkdir("theirs")
            for pool in context.Pool(1, start, ["theirs"]), coterie.Pool(1, start, ["."], context=context, out="ours"):
                pool.map(save, range(50))
                pool.map(save, range(50, 100))
                pool.close()
                pool.join()
    """
    printed = local.script(tmp_path, script).splitlines()
    for name in ("rows.txt", "rows.bin"):
        assert (tmp_path / "ours" / name).read_bytes() == (tmp_path / "theirs" / name).read_bytes() != b""
    assert printed == [f"a worker keeps rows.{ending}" for ending in ("bin", "gz", "zip")]
