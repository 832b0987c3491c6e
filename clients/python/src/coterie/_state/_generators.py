"""Random number generators, whose copies all give the same numbers."""

from __future__ import annotations

import operator
import random
import sys
from typing import Any

#: How a worker's note begins that calls have drawn from its copy of a generator. It is a warning once two workers have sent it.
DRAWN = "workers repeat each other's random numbers"


def reduce_default(obj: object) -> tuple[Any, ...] | None:
    """Refers to a library's default generator, which `from random import random` would copy. Each process has its own."""
    if obj is vars(random)["_inst"]:
        return getattr, (random, "_inst")
    if type(obj).__name__ == "RandomState" and obj is getattr(sys.modules.get("numpy.random.mtrand"), "_rand", None):
        return operator.attrgetter("mtrand._rand"), (sys.modules["numpy.random"],)
    return None


def is_generator(value: object) -> bool:
    return isinstance(value, random.Random) or str(type(value).__module__).startswith("numpy.random")


def drawn_note(name: str) -> str:
    return f"{DRAWN}, unless each call seeds the generator {name}: every worker has a copy of it, so create one in each call"
