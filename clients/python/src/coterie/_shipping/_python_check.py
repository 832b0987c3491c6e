"""Finds the client's Python on a node. A durable map asks before it starts, because no client attends to it later."""

from __future__ import annotations

import shlex
import sys
import time
from collections.abc import Mapping

from .._connection._transport import Transport
from .._errors import CoterieError, log
from .._files import _local_cache
from .._jobs._feeding import discard, opening
from .._protocol import DIRECTORY, INTERPRETER, NO_PYTHON

_FIND_PYTHON = """\
for python in {candidates} ''; do
    if [ -z "$python" ]; then
        [ ! -e {shipped} ] || found="${{found:-no Python}}, and cannot run the client's own"
        echo "{no_python} {version}, and the node has ${{found:-no Python}}." \\
            "Pickled functions need the same minor version: install it on the nodes, or pass image= or python=." >{directory}/unfit
        exit 0
    fi
    [ -x "$(command -v "$python")" ] || continue
    version=$("$python" -ISc 'import sys; print("%s %d.%d" % (sys.implementation.name, *sys.version_info[:2]))') || continue
    [ "$version" != '{version}' ] || break
    found=$version
done
printf %s "$python" >{directory}/python
"""
_TIMEOUT_SECONDS = 10
#: How long the local cache keeps a node's answer.
_KEPT_SECONDS = 3600


def script(python: str | None) -> str:
    """A shell script that writes the interpreter's path into the file `python`, or the reason why there is none into `unfit`."""
    version = "{}.{}".format(*sys.version_info)
    # On the client's own machine, or with a shared file system, its interpreter brings its virtual environment along.
    candidates = [python] if python else [INTERPRETER, sys.executable or "python", f"python{version}", "python3", "python"]
    fields = {"candidates": shlex.join(candidates), "version": f"{sys.implementation.name} {version}"}
    return _FIND_PYTHON.format(**fields, directory=DIRECTORY, shipped=INTERPRETER, no_python=NO_PYTHON)


def is_missing(transport: Transport, fields: Mapping[str, object]) -> bool:
    """Asks one node that these fields select whether it lacks the client's version of Python. False if none answers."""
    options = {name: fields.get(name) for name in ("nodeSelector", "env")}
    key = "python", transport.first_url, options, sys.executable
    if (known := _local_cache.load(key)) and 0 <= time.time() - known["time"] < _KEPT_SECONDS:
        return bool(known["missing"])
    leaf = f"mkdir {DIRECTORY} && (\n{script(None)}) && ls {DIRECTORY} && rm -r {DIRECTORY}"
    try:
        # With `parallel`, the job does not wait for a free core.
        with opening(transport, options | {"leaf": leaf, "index": 1, "parallel": 1, "strict": False}, {}) as job:
            job._transport.call("PUT", f"{job._path}/input")
            try:
                job.wait(_TIMEOUT_SECONDS)
            except TimeoutError:
                if job.status()["state"] == "running":  # Otherwise the time has gone by without a network.
                    raise
            missing = "unfit" in job.result()
            discard(job)
    except (CoterieError, TimeoutError) as error:
        log.info("coterie: cannot find out whether the nodes have this Python: %s", error)
        return False
    _local_cache.store(key, {"time": time.time(), "missing": missing})
    return missing
