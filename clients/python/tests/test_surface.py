"""Nothing that a released wheel offered may disappear, and its modules form layers."""

import ast
import graphlib
import os
import subprocess
import sys
from collections.abc import Iterator

from clusters import CLIENT, TIMEOUT

REPOSITORY = CLIENT.parents[1]


def test_released_names_and_parameters_remain() -> None:
    command = [sys.executable, str(REPOSITORY / "scripts/lib/release_python.py")]
    offered = subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(CLIENT / "src")}, text=True, timeout=TIMEOUT)
    pinned = {line for path in REPOSITORY.glob("testdata/releases/*/surface-python.txt") for line in path.read_text().splitlines()}
    assert pinned
    assert pinned - set(offered.splitlines()) == set()


def test_no_modules_import_each_other_in_a_circle() -> None:
    """Imports within functions count, and those for the type checker do not."""

    def imported(node: ast.AST) -> Iterator[str]:
        if isinstance(node, ast.ImportFrom) and node.level:
            yield from [node.module] if node.module else (alias.name for alias in node.names)
        elif not (isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"):
            yield from (name for child in ast.iter_child_nodes(node) for name in imported(child))

    graph = {path.stem: set(imported(ast.parse(path.read_text()))) for path in (CLIENT / "src/coterie").glob("*.py")}
    order = list(graphlib.TopologicalSorter(graph).static_order())
    assert order.index("_jobs") < order.index("_durable")
