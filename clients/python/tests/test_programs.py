"""A call that lacks a program on one host moves to another."""

import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from clusters import TIMEOUT, local_cluster, until

import coterie

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="a node with other programs needs a mount namespace")


@pytest.fixture(scope="module")
def uneven() -> Iterator[coterie.Cluster]:
    """Of four nodes, only the last has the program `tool`, which prints that node's name."""
    with tempfile.TemporaryDirectory() as folder, local_cluster() as local:
        Path(folder, "tool").write_text('#!/bin/sh\nprintf %s "$COTERIE_NODE"')
        for path in (folder, f"{folder}/tool"):
            os.chmod(path, 0o755)
        line = f"mount --bind {folder} /usr/local/sbin && coterie up --detach --name test --nodes 4"
        subprocess.run(["unshare", "--mount", "sh", "-c", line], env=local.environment, check=True, capture_output=True, timeout=TIMEOUT)
        with local.connect() as cluster:
            until(lambda: [member["condition"] for member in cluster._transport.call("GET", "/v1/members")["members"]] == ["healthy"] * 4)
            yield cluster


def runner() -> Callable[[str | list[str]], str]:
    return lambda command: subprocess.check_output(command, shell=isinstance(command, str), text=True, stderr=subprocess.DEVNULL)


@pytest.mark.parametrize(("workers", "command"), [(None, ["tool"]), (1, "true && X=1 tool --all"), (4, ["tool"])])
def test_calls_move_to_the_node_with_the_program(uneven: coterie.Cluster, workers: int | None, command: str | list[str]) -> None:
    with coterie.Executor(workers, cluster=uneven) as pool:
        assert list(pool.map(runner(), [["true"]] * 8, timeout=TIMEOUT)) == [""] * 8
        assert len(set(pool.map(runner(), [command] * 12, timeout=TIMEOUT))) == 1


def test_a_program_that_no_node_has_is_the_calls_own_error_and_costs_no_state(uneven: coterie.Cluster) -> None:
    with coterie.Executor(1, cluster=uneven) as pool:
        worker = pool.submit(os.getpid).result(TIMEOUT)
        for _ in range(3):
            assert isinstance(pool.submit(runner(), ["no-tool"]).exception(TIMEOUT), FileNotFoundError)
            assert isinstance(pool.submit(runner(), "no-tool").exception(TIMEOUT), subprocess.CalledProcessError)
        assert pool.submit(os.getpid).result(TIMEOUT) == worker


def test_calls_of_a_durable_map_move(uneven: coterie.Cluster) -> None:
    values = uneven.map(runner(), [["true"], ["tool"]] * 3).values(TIMEOUT)
    assert values[::2] == [""] * 3 and len(set(values[1::2])) == 1


@pytest.mark.long
def test_a_durable_map_fails_with_the_calls_own_error(uneven: coterie.Cluster) -> None:
    with pytest.raises(coterie.JobFailed, match="FileNotFoundError: .*no-tool"):
        uneven.map(runner(), [["no-tool"]]).values(TIMEOUT)
