"""Looking at a map while it runs, and finding the jobs of functions."""

import functools
import time

import joblib
import pytest
from clusters import TIMEOUT, LocalCluster, until

import coterie
import coterie.joblib


def test_a_running_map_gives_what_it_has(cluster: coterie.Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    def divide(n: int) -> int:
        time.sleep(600 * (n == 5))
        return 12 // n

    job = cluster.map(divide, [1, 0, 3, 5], max_workers=2)
    try:
        arriving = job.as_completed(TIMEOUT)
        assert {next(arriving), next(arriving)} == {(0, 12), (2, 4)}
        until(lambda: job.failures(wait=False))
        found = cluster.job(job.id)
        assert found.values(wait=False) == [12, None, 4, None] and found.values(wait=False, default=0) == [12, 0, 4, 0]
        assert [(index, text.splitlines()[-1][:17]) for index, text in found.failures(wait=False).items()] == [(1, "ZeroDivisionError")]
        so_far: dict[int, int] = {}
        with pytest.raises(TimeoutError, match="still runs"):
            so_far.update(found.as_completed(0))
        assert so_far == {0: 12, 2: 4}
        with pytest.raises(TimeoutError):
            found.values(0.5, default=None, progress=True)
        assert "3/4" in (bar := capsys.readouterr().err) and "failed=1" in bar
        with pytest.raises(coterie.CoterieError, match="is running"):
            job.retry(abs)
    finally:
        job.cancel()
    with pytest.raises(coterie.JobFailed, match="was cancelled"):
        next(arriving)


def test_an_ended_map_gives_each_value_once(cluster: coterie.Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    job = cluster.map(abs, range(-20, 0), max_workers=1, progress=True)
    assert sorted(job.as_completed()) == [(index, 20 - index) for index in range(20)]
    assert "20/20" in capsys.readouterr().err
    assert len(list(job.as_completed(0, progress=False))) == 20 and capsys.readouterr().err == ""
    for read in (lambda: list(cluster.job(job.id).results()), job.result_bytes):
        with pytest.warns(coterie.JobWarning, match="internal format"):
            read()
    with pytest.raises(ValueError, match="was not started by Cluster.map"):
        next(cluster.submit("true").as_completed())


def test_jobs_are_listed_by_their_functions(cluster: coterie.Cluster, local: LocalCluster) -> None:
    def Score_Row(n: int, more: int = 0) -> int:
        return n + more

    def newest() -> tuple[str, str]:
        job = [job for job in cluster.jobs() if "worker" in job.status()["leaf"]][-1]
        return job.id[:-13], job.status()["leaf"].split()[0].removeprefix("COTERIE_FUNCTION=")

    expected = "python-score-row", "Score_Row"
    job = cluster.map(functools.partial(Score_Row, more=1), [1], max_workers=1)
    assert newest() == expected and cluster.jobs()[-1].values(TIMEOUT) == [2]
    assert "Score_Row" in local.run("gather", "show", job.id)
    cluster.map(Score_Row, [], name="listed")
    assert any(line.startswith("listed") and "Score_Row" in line for line in local.run("gather", "list").splitlines())
    with coterie.Executor(1, cluster=cluster) as executor:
        executor.submit(lambda: 0).result(TIMEOUT)
        assert newest() == ("python-lambda", "lambda")
    with coterie.Pool(cluster=cluster) as pool:
        assert pool.map(Score_Row, [1]) == [1] and newest() == expected
    with coterie.Executor(1, cluster=cluster) as executor, joblib.parallel_config(backend="coterie", executor=executor):
        # The workers start before the first call is known, so the name must not depend on one.
        assert joblib.Parallel()(joblib.delayed(Score_Row)(n) for n in range(0)) == [] and newest() == expected

    def search(executor: coterie.Executor) -> None:
        with joblib.parallel_config(backend="coterie", executor=executor), joblib.Parallel():
            assert newest() == ("python-search", "search")

    with coterie.Executor(1, cluster=cluster) as executor:
        search(executor)


def test_a_map_without_a_title_is_still_one(cluster: coterie.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Earlier releases have stored such maps."""
    monkeypatch.setattr("coterie._pools._durable.titled", lambda leaf, _: leaf)
    assert cluster.job(cluster.map(abs, [-1], max_workers=1).id).values(TIMEOUT) == [1]
