"""Nothing that the previous release documented may disappear by accident, and its modules form layers."""

import ast
import graphlib
import importlib.util
import os
import pickle
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from clusters import CLIENT, TIMEOUT

REPOSITORY = CLIENT.parents[1]
#: The parts of the client. Each may import only those before it.
LAYERS = [
    *("_errors", "_limit", "_limits", "_protocol", "_arrays", "_refusals", "_attributes", "_annotations", "_lazy_imports"),
    *("_pickling", "_results", "_job_logs"),
    *("_files", "_state", "_replies", "_worker", "_connection", "_jobs", "_shipping", "_pools"),
    *("_reservations", "_queues", "_locks", "_cluster", "_executor", "_pool", "_spare", "_joblib_growth", "joblib", "__init__"),
]
#: What the results of durable maps, and pickles of public objects, refer to. Every release must find these names.
PICKLED = {
    "_annotations": "_make_alias _make_reference",
    "_attributes": "marker",
    "_cluster": "Cluster connect",
    "_errors": "JobWarning VersionWarning",
    "_executor": "Executor",
    "_job_logs": "LogChunk RunningShard",
    "_jobs": "Job",
    "_lazy_imports": "_bound_by",
    "_locks": "Lock",
    "_pickling": "_make_cached _make_code _make_dispatcher class_of find_class",
    "_pool": "Pool",
    "_protocol": "File Look News Reply",
    "_queues": "Queue Reservation",
    "_results": "ShardResult",
}


def test_released_names_and_parameters_remain() -> None:
    command = [sys.executable, str(REPOSITORY / "scripts/lib/release_python.py")]
    offered = subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(CLIENT / "src")}, text=True, timeout=TIMEOUT)
    (recording,) = REPOSITORY.glob("testdata/releases/*/surface-python.txt")
    pinned = set(recording.read_text().splitlines())
    assert pinned
    assert pinned - set(offered.splitlines()) == set()


def test_the_names_in_stored_pickles_remain() -> None:
    for module, names in PICKLED.items():
        for name in names.split():
            assert pickle.loads(f"ccoterie.{module}\n{name}\n.".encode()).__name__ == name


def test_imports_point_one_way() -> None:
    """Imports within functions count, and those for the type checker do not."""

    def name_of(path: Path) -> str:
        return ".".join(path.relative_to(CLIENT / "src").with_suffix("").parts)

    def imported(node: ast.AST, package: str) -> Iterator[str]:
        if isinstance(node, ast.ImportFrom) and node.level:
            base = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
            yield from [base] if base in paths else (f"{base}.{alias.name}" for alias in node.names)
        elif not (isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"):
            yield from (name for child in ast.iter_child_nodes(node) for name in imported(child, package))

    paths = {name_of(path): path for path in (CLIENT / "src/coterie").rglob("*.py")}
    graph = {name: set(imported(ast.parse(path.read_text()), name_of(path.parent))) for name, path in paths.items()}
    assert "coterie._jobs._job" in graph["coterie._pools._durable"]
    graphlib.TopologicalSorter(graph).prepare()
    layer = {name: LAYERS.index(name.split(".")[1]) for name in graph}
    assert [(name, other) for name, others in graph.items() for other in others if layer[other] > layer[name]] == []
