"""A user's script. Usage: main.py coterie|processes PLAN. Prints the outcome of each call of the plan."""

import concurrent.futures
import contextlib
import importlib
import json
import multiprocessing
import sys
import time
from pathlib import Path

import version
from shop import work

exec(Path(work.__file__).read_text())
HOMES = {"script": sys.modules[__name__], "package": work}


def initialize_both(rate):
    initialize(rate)  # noqa: F821
    work.initialize(rate + 1)


def open_pool(kind, plan):
    options = {"initializer": initialize_both, "initargs": [7]} if plan["initializes"] else {}
    if kind == "processes":
        return concurrent.futures.ProcessPoolExecutor(plan["workers"], multiprocessing.get_context("fork"), **options)
    import coterie

    return coterie.Executor(plan["workers"], **options)


def run_step(pool, step):
    home = HOMES[step["home"]]
    function, leading = home.callable_and_arguments(step["form"], getattr(home, step["behaviour"]))
    shared = ["shared"]
    calls = [[*leading, item, shared] for item in range(1, step["calls"] + 1)]
    if step["style"] == "submit":
        for future in [pool.submit(function, *call) for call in calls]:
            yield future.exception() or future.result()
        return
    try:
        yield from pool.map(function, *zip(*calls, strict=True))
    except ZeroDivisionError as error:
        yield error


def main(kind, plan):
    with contextlib.ExitStack() as stack:
        pool = None
        for number, step in enumerate(plan["steps"]):
            if step["edit"] != "none":
                # Each edit changes the size, by which Python notices it within a second.
                Path(version.__file__).write_text(f"def number():\n    return {10 ** number}\n")
            if step["edit"] == "reload":
                importlib.reload(version)
            # A process pool has the code that was loaded when it forked.
            if not pool or step["edit"] == "reload" and kind == "processes":
                pool = stack.enter_context(open_pool(kind, plan))
            if plan["pause"] and kind == "coterie" and number == 1:
                pool.submit(time.sleep, plan["pause"])
            for outcome in run_step(pool, step):
                print(f"step {number}, {step['behaviour']}: {outcome!r}")


if __name__ == "__main__":
    main(sys.argv[1], json.loads(sys.argv[2]))
