"""Prints the public surface of the Python client that `import coterie` finds, one item a line.

release_pins.py records the documented lines of a release, and the client's test_surface.py fails when one of those is no longer printed.
"""

import importlib
import inspect
from collections.abc import Iterator
from typing import Any

PROTOCOLS = {"__init__", "__enter__", "__exit__", "__iter__"}


def parameters(path: str, function: Any) -> Iterator[str]:
    for position, parameter in enumerate(inspect.signature(function).parameters.values()):
        if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD):
            yield f"argument {path} {position}"
        if parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
            yield f"keyword {path} {parameter.name}"
        if parameter.default is not parameter.empty:
            yield f"optional {path} {parameter.name}"


def members(name: str, kind: type) -> Iterator[str]:
    for base in kind.__mro__[1:-1]:
        yield f"base {name} {base.__name__}"
    for base in kind.__mro__:
        if not base.__module__.startswith("coterie"):
            continue
        for member in [*vars(base), *inspect.get_annotations(base)]:
            if not member.startswith("_") or member in PROTOCOLS:
                yield f"member {name}.{member}"
                if inspect.isfunction(function := getattr(kind, member, None)):
                    yield from parameters(f"{name}.{member}", function)


def surface() -> Iterator[str]:
    package = importlib.import_module("coterie")
    for name in package.__all__:
        yield f"name {name}"
        value = getattr(package, name)
        yield from members(name, value) if inspect.isclass(value) else parameters(name, value)


if __name__ == "__main__":
    print("\n".join(sorted(set(surface()))))
