"""A slow initializer is named, keeps no call from other workers, and is not ended."""

import contextlib
import os
import time

import pytest
from clusters import TIMEOUT

import coterie


def test_other_workers_get_the_calls_of_one_that_hangs(cluster: coterie.Cluster, capfd: pytest.CaptureFixture[str]) -> None:
    def hang_on(node: str) -> None:
        if os.environ["COTERIE_NODE"] == node:
            time.sleep(3_600)

    nodes = ["node0", "node1", "node2"]
    with contextlib.ExitStack() as stack:
        pools = [stack.enter_context(coterie.Executor(3, cluster=cluster, initializer=hang_on, initargs=(node,))) for node in nodes]
        futures = [pool.submit(time.sleep, 1.1) for pool in pools for _ in range(20)]
        assert [future.result(TIMEOUT) for future in futures] == [None] * 60
    said = capfd.readouterr().err
    assert [said.count(f"a worker on {node} has been in its initializer or imports for over 20 s") for node in nodes] == [1, 1, 1]


@pytest.mark.long
@pytest.mark.parametrize("workers", [1, 2])
def test_a_sound_slow_initializer_finishes(cluster: coterie.Cluster, workers: int) -> None:
    with coterie.Executor(workers, cluster=cluster, initializer=time.sleep, initargs=(45,), call_timeout=5) as pool:
        assert list(pool.map(abs, range(-50, 0), timeout=TIMEOUT)) == list(range(50, 0, -1))
