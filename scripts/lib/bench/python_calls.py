"""One system's side of scripts/bench python, which runs this file with that system's interpreter. Prints its measurements as JSON.

Arguments: the system, the workers, the calls of a map, the single calls.
"""

import contextlib
import importlib
import json
import socket
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

from bench.jobs_ray import start_offline

Function = Callable[[Any], Any]
#: How a system maps a function over a list, and how it makes one call.
System = tuple[Callable[[Function, list[Any]], list[Any]], Callable[[Function, Any], Any]]


def square(number: int) -> int:
    return number * number


def squares(numbers: list[int]) -> list[int]:
    return [square(number) for number in numbers]


def of_executor(pool: Any) -> System:
    return lambda function, items: list(pool.map(function, items)), lambda function, item: pool.submit(function, item).result()


@contextlib.contextmanager
def coterie(workers: int) -> Iterator[System]:
    with importlib.import_module("coterie").Executor(workers) as pool:
        yield of_executor(pool)


@contextlib.contextmanager
def processes(workers: int) -> Iterator[System]:
    with ProcessPoolExecutor(workers) as pool:
        yield of_executor(pool)


@contextlib.contextmanager
def dask_client(workers: int) -> Iterator[Any]:
    distributed = importlib.import_module("distributed")
    options = {"n_workers": workers, "threads_per_worker": 1, "host": "127.0.0.1", "dashboard_address": None, "silence_logs": 50}
    with distributed.LocalCluster(**options) as cluster, distributed.Client(cluster) as client:
        yield client


@contextlib.contextmanager
def dask(workers: int) -> Iterator[System]:
    """Without `pure=False`, Dask would reuse earlier results."""
    with dask_client(workers) as client:
        yield (lambda function, items: client.gather(client.map(function, items, pure=False)),
               lambda function, item: client.submit(function, item, pure=False).result())


@contextlib.contextmanager
def ray(workers: int) -> Iterator[System]:
    library = start_offline(Path.home(), workers)
    tasks: dict[Function, Any] = {function: library.remote(function) for function in (square, squares)}
    try:
        yield (lambda function, items: library.get([tasks[function].remote(item) for item in items]),
               lambda function, item: library.get(tasks[function].remote(item)))
    finally:
        library.shutdown()


def seconds(run: Callable[[], object], expected: object) -> float:
    began = time.perf_counter()
    answer = run()
    elapsed = time.perf_counter() - began
    if answer != expected:
        sys.exit("the results are wrong")
    return elapsed


def require_loopback() -> None:
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit("this may only run in a network namespace with only loopback: use scripts/bench python")


def main() -> None:
    require_loopback()
    name, (workers, calls, single_calls) = sys.argv[1], map(int, sys.argv[2:])
    numbers = list(range(calls))
    # Coterie's largest batch for quick calls is half of a worker's share.
    size = max(1, calls // (2 * workers))
    batches = [numbers[first:first + size] for first in range(0, calls, size)]
    with {"coterie": coterie, "dask": dask, "processes": processes, "ray": ray}[name](workers) as (map_all, call):
        # Long enough for every worker to start.
        warm = time.monotonic() + 2
        while time.monotonic() < warm:
            map_all(square, numbers[:25 * workers])
        times = [seconds(lambda: call(square, 7), 49) for _ in range(single_calls)]
        measurements = {"call ms": 1000 * statistics.median(times)}
        # The batches come first, because Dask and Ray go on releasing the tasks of a large map after it has returned.
        measurements["batched/s"] = calls / seconds(lambda: sum(map_all(squares, batches), []), squares(numbers))
        measurements["map/s"] = calls / seconds(lambda: map_all(square, numbers), squares(numbers))
    print(json.dumps(measurements))


if __name__ == "__main__":
    main()
