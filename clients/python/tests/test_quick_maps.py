"""A durable map's quick calls reach a worker together, and each still has a result of its own."""

import functools
import os
import time
from pathlib import Path

import pytest
from clusters import TIMEOUT, until
from test_worker import batch, run_durable

import coterie
from coterie._protocol import decode_outcomes


def test_what_a_call_prints_is_in_its_own_reply(tmp_path: Path) -> None:
    calls = (batch(functools.partial(print if n % 4 == 1 else abs, n)) for n in range(10))
    replies, errors = run_durable(tmp_path, *calls, batch(lambda: 1 // 0), batch(int))
    assert [reply.stdout for reply in replies] == [b"%d\n" % n if n % 4 == 1 else b"" for n in range(10)]
    assert {len(decode_outcomes(reply.outcomes)) for reply in replies} == {1} and "ZeroDivisionError" in errors


@pytest.mark.parametrize("ending", ["raises", "crashes"])
def test_a_failure_among_quick_calls_is_that_of_its_call_alone(cluster: coterie.Cluster, ending: str) -> None:
    def call(number: int) -> int:
        if number % 700 == 699:
            print("running", number)
            os._exit(3) if ending == "crashes" else int(f"bad {number}")
        return -number

    job = cluster.map(call, range(3000))
    assert job.values(TIMEOUT, default=None) == [None if number % 700 == 699 else -number for number in range(3000)]
    failures = job.failures()
    assert {number: text.count("running") for number, text in failures.items()} == dict.fromkeys(range(699, 3000, 700), 1)
    assert all(f"running {number}" in text for number, text in failures.items())


def test_a_slow_call_holds_back_few_results(cluster: coterie.Cluster) -> None:
    job = cluster.map(lambda number: time.sleep(3600 * (number == 1500)), range(2000), max_workers=1)
    until(lambda: job.status()["shards"]["successful"] == 1500)
    job.cancel()
