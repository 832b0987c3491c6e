"""The user's code that runs when a worker rebuilds a class: `__init_subclass__` and metaclasses. It has already run in the client."""

from __future__ import annotations

from collections.abc import Callable

from .._pickling import tokens

_HOOK = "__init_subclass__"


def owners(args: tuple[object, ...]) -> list[type]:
    """The metaclasses, and the bases with a hook, of a class. The first three of cloudpickle's `args` have its metaclass and bases."""
    given = [each for arg in args[:3] for each in (arg if isinstance(arg, tuple) else (arg,))]
    parents = [each if isinstance(each, type) else getattr(each, "__origin__", None) for each in given]
    ancestors = [kind for parent in parents if isinstance(parent, type) for kind in (*parent.__mro__, *type(parent).__mro__)]
    return list({id(kind): kind for kind in ancestors if _HOOK in vars(kind) or issubclass(kind, type)}.values())


def rebuild(make: Callable[..., type], args: tuple[object, ...]) -> type:
    """Runs the hooks if it can, because they may register the class with a library, which the worker has imported afresh.

    If that fails, the script's hooks are skipped: one may need the class's keywords or attributes, or refuse a name that it knows.
    """
    try:
        return make(*args)
    except Exception:
        if not (hooks := [(kind, vars(kind)[_HOOK]) for kind in owners(args) if kind in tokens and _HOOK in vars(kind)]):
            raise
    for kind, _ in hooks:
        type.__delattr__(kind, _HOOK)
    try:
        return make(*args)
    finally:
        for kind, hook in hooks:
            type.__setattr__(kind, _HOOK, hook)
