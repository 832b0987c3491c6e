"""Maps that outlive their client."""

import os
import pickle
import time
from pathlib import Path

import pytest
from clusters import TIMEOUT, LocalCluster, local_cluster, until
from test_packages import install

import coterie
from coterie import _protocol


def test_a_new_process_collects_after_the_loss_of_the_client_and_a_node(tmp_path: Path) -> None:
    install(tmp_path, "maths", {"maths.py": "def square(n):\n    return n * n"})
    submit = """
        import dataclasses, os, signal, sys, time
        sys.path.append("site-packages")
        import coterie, maths

        @dataclasses.dataclass
        class Point:
            x: int
            y: int

        def point(n):
            time.sleep(0.002)
            return Point(n, maths.square(n))

        coterie.connect().map(point, range(1000), name="sweep", max_workers=3)
        os.kill(os.getpid(), signal.SIGKILL)
    """
    collect = """
        import coterie, dataclasses
        job = coterie.connect().job("sweep")
        points = job.values()
        print([(p.x, p.y) for p in points] == [(n, n * n) for n in range(1000)], points[3], len(set(map(type, points))))

        @dataclasses.dataclass
        class Point:
            x: int
            y: int

        print(job.values()[3] == Point(3, 9))
    """
    with local_cluster() as local, local.connect() as cluster:
        with local.start_script(tmp_path, submit) as process:
            assert (process.communicate(timeout=TIMEOUT), process.returncode) == (("", ""), -9)
        job = cluster.job("sweep")
        until(lambda: job.status()["shards"]["successful"] > 0)
        local.kill_node(cluster.url)
        assert local.script(tmp_path, collect) == "True Point(x=3, y=9) 1\nTrue\n"


def test_only_failed_calls_run_again(cluster: coterie.Cluster, local: LocalCluster, tmp_path: Path) -> None:
    table = bytes(range(256)) * 1000

    def work(number: int, table: bytes) -> tuple[int, float]:
        Path(f"{number}.txt").write_text(str(number))
        if number == 1 and "FIXED" not in os.environ:
            raise KeyError("no rate")
        if number == 2 and "FIXED" not in os.environ:
            os._exit(3)
        return table[number], time.time()

    job = cluster.map(work, range(4), [table] * 4, max_workers=1, return_files=True)
    with pytest.raises(coterie.JobFailed, match="KeyError: 'no rate'"):
        job.values(TIMEOUT)
    failures = job.failures()
    assert list(failures) == [1, 2] and "in work\n" in failures[1] and "exited with code 3" in failures[2]
    with pytest.warns(coterie.JobWarning, match=r"[03].txt \(pass out= to values"):
        first = job.values(default=None)
    assert [value and value[0] for value in first] == [0, None, None, 3]
    job.retry()
    assert list(job.failures(TIMEOUT)) == [1, 2] and job.values(out=tmp_path, default=None) == first
    with pytest.warns(coterie.JobWarning, match="2 of 4 shards keep the results"):
        job.retry(f"FIXED=1 {job.status()['leaf']}")
    second = job.values(TIMEOUT, out=tmp_path)
    assert [value[0] for value in second] == [0, 1, 2, 3] and (second[0], second[3], job.failures()) == (first[0], first[3], {})
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {f"{number}.txt": str(number) for number in range(4)}
    with local.connect(token=local.token("admin")) as other, pytest.raises(coterie.CoterieError) as caught:
        other.job(job.id).values()
    assert caught.value.code == "notAllowed"


def test_no_items_and_other_jobs(cluster: coterie.Cluster) -> None:
    assert cluster.map(abs, [], max_workers=1).values(TIMEOUT) == []
    with pytest.raises(ValueError, match="was not started by Cluster.map"):
        cluster.submit("true").values(TIMEOUT)


def test_stored_replies_of_both_forms_are_read() -> None:
    news = _protocol.News(notes=["note"], looks=[_protocol.Look("/data")], lost=["shop.RATE"])
    reply = _protocol.Reply(b"", b"", b"", b"", news, [], "worker", "batch", ())
    stored = _protocol.encode_stored(reply)
    assert _protocol.decode_stored(stored) == reply
    assert _protocol.decode_stored(pickle.dumps(reply._replace(news=_protocol.News()))).news == _protocol.News()
