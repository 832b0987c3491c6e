import os
import time
from pathlib import Path
from typing import Any

import joblib
import pytest
from clusters import LocalCluster, local_cluster, write
from sklearn.datasets import load_digits
from sklearn.model_selection import GridSearchCV
from sklearn.svm import SVC

import coterie
import coterie.joblib
from coterie._pools import _lane


def test_grid_search_survives_the_loss_of_the_clients_node(installed: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    def score(model: Any, features: Any, labels: Any) -> dict[str, float]:
        return {"accuracy": model.score(features, labels), "remote": float("COTERIE_NODE" in os.environ)}

    def search() -> Any:
        grid = {"C": [0.1, 1, 10], "gamma": [1e-4, 1e-3, 1e-2]}
        features, labels = load_digits(return_X_y=True)
        return GridSearchCV(SVC(), grid, scoring=score, refit="accuracy", cv=3, error_score="raise").fit(features[:300], labels[:300])

    expected = search()
    with local_cluster() as local, local.connect() as cluster:
        retrieve = coterie.joblib.CoterieBackend.retrieve_result_callback
        urls: list[str] = []

        def kill_after_the_first_batch(backend: Any, future: Any) -> object:
            is_first = not urls
            urls.extend(cluster.url for _ in future.result())
            if is_first:
                local.kill_node(cluster.url)
            return retrieve(backend, future)

        monkeypatch.setattr(coterie.joblib.CoterieBackend, "retrieve_result_callback", kill_after_the_first_batch)
        with joblib.parallel_config(backend="coterie", cluster=cluster, env=installed):
            found = search()
        assert len(urls) == 27 and urls[-1] != urls[0]
        with coterie.Executor(1, cluster=cluster, env=installed) as pool, joblib.parallel_config(backend="coterie", executor=pool):
            with pytest.raises(ZeroDivisionError):
                joblib.Parallel()([joblib.delayed(divmod)(1, 0)])
            assert joblib.Parallel()(joblib.delayed(divmod)(7, number) for number in (2, 3)) == [(3, 1), (2, 1)]
    for split in range(3):
        assert list(found.cv_results_[f"split{split}_test_accuracy"]) == list(expected.cv_results_[f"split{split}_test_accuracy"])
    assert (found.best_params_, set(found.cv_results_["mean_test_remote"])) == (expected.best_params_, {1.0})


def test_a_loop_runs_its_initializer(local: LocalCluster, installed: dict[str, str], tmp_path: Path) -> None:
    script = f"""
        import coterie.joblib, joblib

        TABLE = {{}}

        def load(rate):
            TABLE["eur"] = rate

        with joblib.parallel_config(backend="coterie", env={installed}):
            for rate in (7, 8):
                print(joblib.Parallel(2, initializer=load, initargs=[rate])(joblib.delayed(lambda: TABLE.get("eur"))() for _ in "abc"))
    """
    assert local.script(tmp_path, script) == "[7, 7, 7]\n[8, 8, 8]\n"


def test_quick_calls_are_batched(cluster: coterie.Cluster, installed: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Every reply is delayed, as on a busy cluster."""

    def deliver_late(lane: _lane.Lane, result: coterie.ShardResult) -> None:
        time.sleep(0.06)
        deliver(lane, result)

    deliver = _lane.Lane._deliver
    monkeypatch.setattr(_lane.Lane, "_deliver", deliver_late)
    # With copies, the job's record counts every batch.
    with coterie.Executor(2, cluster=cluster, env=installed, copies=2) as pool, joblib.parallel_config(backend="coterie", executor=pool):
        jobs = joblib.Parallel()(joblib.delayed(os.getenv)("COTERIE_JOB") for _ in range(300))
        assert len(jobs) == 300 and cluster.job(jobs[-1]).status()["shards"]["total"] < 75


def test_a_failed_loop_frees_its_workers(cluster: coterie.Cluster, installed: dict[str, str]) -> None:
    with joblib.parallel_config(backend="coterie", cluster=cluster, env=installed), joblib.Parallel(2) as parallel:
        (before,) = parallel([joblib.delayed(os.getenv)("COTERIE_JOB")])
        with pytest.raises(TypeError):
            parallel(joblib.delayed(time.sleep)(seconds) for seconds in ("wrong", 3600, 3600))
        assert parallel([joblib.delayed(os.getenv)("COTERIE_JOB")]) != [before]


def test_loops_share_workers_unless_new_ones_would_differ(local: LocalCluster, installed: dict[str, str], tmp_path: Path) -> None:
    write(tmp_path, {"shop.py": "RATE = 1"})
    script = f"""
        import coterie.joblib, joblib, os, shop

        FACTOR, SEEN, jobs = 1, [], []

        def report():
            SEEN.append(FACTOR)
            return os.environ["COTERIE_JOB"], SEEN, shop.RATE, os.getenv("MODE")

        def loop():
            with joblib.parallel_config(backend="coterie", cluster=cluster, env={installed}, max_workers=1):
                ((job, *state),) = joblib.Parallel()([joblib.delayed(report)()])
            print(job in jobs, *state)
            jobs.append(job)

        with coterie.connect() as cluster:
            for change in ("", "", "FACTOR = 2", "shop.RATE = 5", "os.environ['MODE'] = 'fast'"):
                exec(change)
                loop()
        print(jobs[-1])
    """
    *lines, job = local.script(tmp_path, script).splitlines()
    assert lines == ["False [1] 1 None", "True [1] 1 None", "True [2] 1 None", "False [2] 5 None", "False [2] 5 fast"]
    assert job not in local.run("gather", "list", "--json")


def test_a_loop_runs_while_another_is_open_and_unused(installed: dict[str, str]) -> None:
    with local_cluster() as local, local.connect() as cluster, joblib.parallel_config(backend="coterie", cluster=cluster, env=installed):
        with joblib.Parallel() as first, joblib.Parallel():
            assert first(joblib.delayed(abs)(-n) for n in range(20)) == list(range(20))
