"""Ray's side of scripts/bench jobs, which runs this file with Ray's own interpreter. Prints no-op calls per second as JSON.

Arguments: an empty directory, the slots, the single calls, the batched items.
"""

import importlib
import json
import os
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

# The most shards that a stream leaf has in flight.
BATCH = 1024


def echo(value: object) -> object:
    return value


class Echo:
    def echo(self, value: object) -> object:
        return value


def start_offline(directory: Path, slots: int) -> Any:
    """Review these settings when the pinned version changes."""
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit("Ray may only run in a network namespace with only loopback: use scripts/bench jobs --ray")
    # Without this file Ray asks cloud metadata servers where it runs, even if usage reporting is off.
    (directory / "ray_bootstrap_config.yaml").write_text("provider: {type: local}\n")
    # The last variable makes Ray use loopback, instead of looking for the route to a public address.
    os.environ.update(HOME=str(directory), RAY_USAGE_STATS_ENABLED="0", RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER="0")
    ray = importlib.import_module("ray")
    # TPU detection asks a metadata server too.
    ray.init(address="local", num_cpus=slots, num_gpus=0, resources={"TPU": 0}, include_dashboard=False,
             object_store_memory=200 << 20, _temp_dir=str(directory))
    return ray


def main() -> None:
    slots, calls, items = map(int, sys.argv[2:])
    ray = start_offline(Path(sys.argv[1]), slots)

    def per_second(call: Callable[[int, object], object], values: list[Any]) -> float:
        """The workers are started before the clock."""
        ray.get([call(number, None) for number in range(25 * slots)], timeout=120)
        began = time.monotonic()
        answers = ray.get([call(number, value) for number, value in enumerate(values)], timeout=120)
        seconds = time.monotonic() - began
        if answers != values:
            sys.exit("Ray's answers differ from the requests")
        return 1 / seconds

    try:
        lines = [f"{number}\n" for number in range(items)]
        batches = [lines[first:first + BATCH] for first in range(0, items, BATCH)]
        task = ray.remote(echo)
        # The batches come first, because Ray goes on releasing many single tasks after they have returned.
        rates = {
            "ray batched": items * per_second(lambda _, value: task.remote(value), batches),
            "ray tasks": calls * per_second(lambda _, value: task.remote(value), lines[:calls]),
        }
        actors = [ray.remote(Echo).remote() for _ in range(slots)]
        rates["ray actors"] = calls * per_second(lambda number, value: actors[number % slots].echo.remote(value), lines[:calls])
    finally:
        ray.shutdown()
    print(json.dumps(rates))


if __name__ == "__main__":
    main()
