"""A cached sweep in a real Jupyter kernel, which names each cell's file after its text."""

import contextlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from clusters import CLIENT, TIMEOUT, LocalCluster
from jupyter_client.manager import KernelManager

CELL = """
import coterie, time

def train(rate):
    return round(10 / rate), time.time()

GRID = list(range(1, 12))
job = coterie.connect().map(train, GRID, cache=True, max_workers=1)
"""
#: The items whose calls have run since the cell before.
REPORT = """
values = job.values(default=(None, 0))
print([rate for rate, (_, ran) in zip(GRID, values) if ran > since], job.status()["reused"])
"""


@contextlib.contextmanager
def _kernel(local: LocalCluster, directory: Path) -> Iterator[Callable[[str], str]]:
    """Gives a function that runs a cell, and returns what that has printed."""
    home = directory.parent / f"{directory.name}-home"
    manager = KernelManager(transport="ipc", ip=str(directory.parent / "kernel"), connection_file=f"{home}.json")
    assert manager.kernel_spec
    manager.kernel_spec.argv[0] = sys.executable
    manager.start_kernel(cwd=str(directory), env=local.environment | {"PYTHONPATH": str(CLIENT / "src"), "HOME": str(home)})
    client = manager.client()

    def run(cell: str) -> str:
        contents: list[dict[str, Any]] = []
        reply = client.execute_interactive(cell, timeout=TIMEOUT, output_hook=lambda message: contents.append(message["content"]))
        assert reply["content"]["status"] == "ok", "\n".join(reply["content"]["traceback"])
        return "".join(content.get("text", "") for content in contents)

    try:
        client.start_channels()
        client.wait_for_ready(TIMEOUT)
        yield run
    finally:
        client.stop_channels()
        manager.shutdown_kernel(now=True)


def test_only_new_items_run_until_the_function_changes(local: LocalCluster, tmp_path: Path) -> None:
    def sweep(run: Callable[[str], str], cell: str) -> str:
        run("import time; since = time.time()")
        run(cell)
        return run(REPORT)

    with _kernel(local, tmp_path) as run:
        assert sweep(run, CELL) == f"{list(range(1, 12))} 0\n"
        cell = "# More rates.\n" + CELL.replace("list(range(1, 12))", "[20, *range(1, 14)]")
        assert sweep(run, cell) == "[20, 12, 13] 11\n"
        cell = cell.replace("10 / rate", "100 / rate")
        said, ran = sweep(run, cell).splitlines()
        assert said.endswith("with this leaf: the function train") and ran == f"{[20, *range(1, 14)]} 0"
    with _kernel(local, tmp_path) as run:
        assert sweep(run, cell.replace("[20, ", "[0, 30, ")) == "[30] 13\n"
        file = run("print(train.__code__.co_filename)").strip()
        assert f'File "{file}", line 6, in train' in run("print(job.failures()[0])")
