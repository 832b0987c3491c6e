"""Large values and changing files, and the thread in which a pool warns."""

import concurrent.futures
import os
import threading
import warnings
from pathlib import Path

import joblib
import pytest
from clusters import TIMEOUT, LocalCluster

import coterie
import coterie.joblib


def test_the_thread_that_takes_a_result_gets_its_warning(cluster: coterie.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def look(name: str) -> bool:
        return os.path.exists(name)

    monkeypatch.chdir(tmp_path)
    for name in "abcdefg":
        Path(name).touch()
    shown: list[threading.Thread] = []
    with warnings.catch_warnings(), coterie.Pool(1, cluster=cluster) as pool, joblib.parallel_config("coterie", executor=pool._executor):
        warnings.simplefilter("always", coterie.JobWarning)
        warnings.showwarning = lambda *_, **__: shown.append(threading.current_thread())
        executor = pool._executor

        def check(_: object) -> None:
            assert shown == [threading.current_thread()]
            shown.clear()
            executor._dispatcher._warned.clear()

        check(executor.submit(look, "a").exception(TIMEOUT))
        check(list(executor.map(look, "b")))
        check(pool.apply(look, "c"))
        check(pool.map(look, "d"))
        check(list(pool.imap_unordered(look, "e")))
        check(joblib.Parallel()([joblib.delayed(look)("f")]))
        concurrent.futures.wait([executor.submit(look, "g")], TIMEOUT)
        executor.shutdown()
        check(None)


@pytest.mark.long
def test_repeated_copies_are_named_once(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import coterie, functools, itertools, time, warnings
        coterie._pools._copying._LEAST_SECONDS = 0.1
        SMALL, TABLE = [0], {str(n): n for n in range(100_000)}

        def look_up(n, pause=0):
            time.sleep(pause)
            return TABLE[str(n)] + SMALL[0]

        def get(table, n):
            return table[str(n)]

        def run(loop, kind=coterie.Executor, **options):
            with warnings.catch_warnings(record=True) as caught, kind(1, **options) as pool:
                list(loop(pool))
            print([str(each.message).partition("because ")[2].partition(" is copied")[0] for each in caught])

        run(lambda pool: [pool.apply_async(look_up, [n]).get() for n in range(30)], coterie.Pool)
        run(lambda pool: pool.map(functools.partial(get, TABLE), range(30)))
        run(lambda pool: pool.map(get, itertools.repeat(TABLE), range(30)))
        run(lambda pool: pool.map(look_up, range(30)))
        run(lambda pool: [pool.submit(look_up, n, 0.2) for n in range(12)])
        run(lambda pool: [pool.submit(look_up, n) for n in range(30)], initializer=lambda: TABLE)
    """
    places = "among the globals", *["in the callable or its arguments"] * 2
    assert local.script(tmp_path, script).splitlines() == [f"['TABLE (of type dict) {place}']" for place in places] + ["[]"] * 3


@pytest.mark.long
def test_a_new_version_of_a_file_replaces_the_earlier_one(cluster: coterie.Cluster, tmp_path: Path) -> None:
    def jobs() -> set[str]:
        return {job["id"] for job in cluster._transport.call("GET", "/v1/gathers")["gathers"]}

    before, path = jobs(), tmp_path / "weights"
    path.touch()
    with coterie.Executor(1, cluster=cluster, files=[path]) as pool:
        for size in range(1 << 20, 4 << 20, 1 << 20):
            path.write_bytes(os.urandom(size))
            assert pool.submit(os.path.getsize, "weights").result(TIMEOUT) == size
    assert len(jobs() - before) == 1
