"""Python's rule for the start methods `spawn` and `forkserver`: each worker imports the script, and functions travel by name."""

from __future__ import annotations

import multiprocessing
import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from multiprocessing.context import BaseContext
from pathlib import Path

from .._files._archive import Content

#: True in a worker while it imports the script.
_is_importing = False


def is_spawning(context: BaseContext | None) -> bool:
    return context is not None and context.get_start_method() != "fork"


@dataclass(frozen=True)
class Script:
    """The client's `__main__`. A notebook has neither a module nor a file."""

    #: The module's name, if it was started with `python -m`.
    module: str | None = None
    file: tuple[Path, Content] | None = None

    @staticmethod
    def find() -> Script:
        main = sys.modules["__main__"]
        if module := getattr(main.__spec__, "name", None):
            return Script(module=module)
        path = getattr(main, "__file__", None)
        return Script(file=(Path(path).resolve(), Content.of(Path(path)))) if path and os.path.isfile(path) else Script()


def import_script(script: Mapping[str, str], root: str) -> None:
    """Imports the script in a worker. `script` is `Start.script`, and `root` the folder of the job's files."""
    global _is_importing
    from multiprocessing import spawn

    # With this mark, multiprocessing refuses to start processes for a script without a guard.
    marks = vars(multiprocessing.current_process())
    marks["_inheriting"] = _is_importing = True
    try:
        spawn.prepare({"name": f"SpawnProcess-{os.getpid()}"})
        if "module" in script:
            spawn.prepare({"init_main_from_name": script["module"]})
        elif "path" in script:
            spawn.import_main_path(os.path.join(root, script["path"]))
    finally:
        del marks["_inheriting"]
        _is_importing = False


def check_guard() -> None:
    if _is_importing:
        raise RuntimeError('each worker imports the script, which creates an executor: do that under if __name__ == "__main__":')
