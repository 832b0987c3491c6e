import pickle

import dask.bag
import pytest
from dask import config

import coterie


def test_a_shuffle_keeps_every_row_or_names_the_remedy(cluster: coterie.Cluster, installed: dict[str, str]) -> None:
    def count_groups() -> list[tuple[str, int]]:
        groups = dask.bag.from_sequence(range(400), npartitions=4).groupby(lambda number: f"key {number % 10}")
        return sorted(groups.map(lambda group: (group[0], len(group[1]))).compute(scheduler=pool))

    with coterie.Executor(2, cluster=cluster, env=installed) as pool:
        with pytest.raises(pickle.PicklingError, match='dask.config.set.{"dataframe.shuffle.method": "tasks"}'):
            count_groups()
        with config.set({"dataframe.shuffle.method": "tasks"}):
            assert count_groups() == [(f"key {number}", 40) for number in range(10)]


def test_dask_uses_all_workers(cluster: coterie.Cluster) -> None:
    for count in (5, None):
        with coterie.Executor(count, cluster=cluster) as pool:
            assert dask.base.get_scheduler(scheduler=pool).args[1] == (count or pool.start())
