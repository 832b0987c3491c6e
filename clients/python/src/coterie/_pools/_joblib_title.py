"""Names the job of a joblib loop. Its workers start before joblib takes the first call, and a job keeps its name."""

from __future__ import annotations

import dis
import itertools
import sys
import traceback
from types import GeneratorType

from .._jobs._titles import function_name


def loop_name(parallel: object) -> str:
    """The function that the loop's calls name, or else the one that runs the loop. Takes nothing from the loop's iterable."""
    calls: object = None
    for frame, _ in traceback.walk_stack(sys._getframe()):
        module = str(frame.f_globals.get("__name__"))
        if frame.f_code.co_varnames[:1] == ("self",) and frame.f_locals.get("self") is parallel:
            calls = frame.f_locals.get("iterable", calls)
        elif module.partition(".")[0] not in ("coterie", "joblib"):
            caller: str = getattr(frame.f_code, "co_qualname", frame.f_code.co_name)
            return _called(calls) or ("joblib" if caller == "<module>" else caller.rpartition(">.")[2])
    return "joblib"


def _called(calls: object) -> str | None:
    if isinstance(calls, list | tuple) and calls and isinstance(calls[0], tuple) and calls[0]:
        return function_name(calls[0][0])
    if not isinstance(calls, GeneratorType):
        return None
    # In `delayed(model.fit)(x)`, the function is the last name that is loaded before the first call.
    steps = itertools.dropwhile(lambda step: step.argval != "delayed", dis.get_instructions(calls.gi_code))
    loaded = [step.argval for step in itertools.takewhile(lambda step: "CALL" not in step.opname, steps) if type(step.argval) is str]
    if not (names := [name for name in loaded[1:] if name.isidentifier()]):
        return None
    known = calls.gi_frame.f_globals | dict(calls.gi_frame.f_locals) if calls.gi_frame and len(names) == 1 else {}
    return function_name(known[names[0]]) if names[0] in known else ".".join(names)
