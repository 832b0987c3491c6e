"""A worker's copy of the globals and classes that cannot be imported, such as those of a script or a notebook.

As in a process pool, all calls of a worker process share them, and see what the initializer and earlier calls have changed.
Unlike there, the client can change them. The worker then drops what calls have changed, which may be derived from the old values,
and keeps only what the initializer has set.

Pickles refer to the functions here. A token stands for an object of the client, which keeps that object alive.
"""

from __future__ import annotations

import contextlib
import hashlib
import logging
import os
import pickle
import random
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any

from ._pickling import Pickler, classes, load_parts, reduce_function, tokens
from ._protocol import DIRECTORY

_MISSING = object()
_SINGLETONS = (type, FunctionType, ModuleType, logging.Logger, random.Random)
_Key = tuple[int, str]
_Holder = dict[str, Any] | type


def _inspect(value: object) -> tuple[bytes | None, Pickler]:
    """The fingerprint, or None if the value cannot be pickled, and a pickler whose memo has the value's parts."""
    digest = hashlib.sha256()
    pickler = _ShallowPickler(SimpleNamespace(write=lambda data: digest.update(pickle.PickleBuffer(data).raw())))
    pickler.memo = {id(part): (index, part) for index, part in enumerate(_state.anchors)}  # These are never copied.
    try:
        pickler.dump(value)
    except Exception:
        return None, pickler
    return digest.digest(), pickler


def _mutable_parts(pickler: Pickler) -> set[int]:
    def is_mutable(kind: type) -> bool:
        is_plain_instance = kind.__hash__ is vars(object)["__hash__"] and kind.__dictoffset__ != 0 and not issubclass(kind, _SINGLETONS)
        return kind.__hash__ is None or is_plain_instance

    return {key for key, (_, part) in pickler.memo.copy().items() if is_mutable(type(part))} - set(map(id, _state.anchors))


class _ShallowPickler(Pickler):
    """Leaves out the globals of functions, which have fingerprints of their own."""

    def reducer_override(self, obj: Any) -> Any:
        reduced = super().reducer_override(obj)
        return reduce_function(reduced, {})[0] if isinstance(obj, FunctionType) and reduced is not NotImplemented else reduced


@dataclass
class _Variable:
    """A global or a class attribute."""

    holder: _Holder
    name: str
    #: The client's value and its fingerprint on arrival.
    received: object = _MISSING
    fingerprint: bytes | None = None
    #: Values from the same installation share the objects that they share in the client.
    installation: int = 0
    is_initialized: bool = False

    @property
    def value(self) -> object:
        return (self.holder if isinstance(self.holder, dict) else vars(self.holder)).get(self.name, _MISSING)

    def set(self, value: object) -> None:
        if value is self.value:
            return
        if isinstance(self.holder, dict):
            self.holder.pop(self.name) if value is _MISSING else self.holder.update({self.name: value})
        else:
            delattr(self.holder, self.name) if value is _MISSING else setattr(self.holder, self.name, value)

    def has_changed(self) -> bool:
        value = self.value
        return self.is_initialized or value is not self.received or value is not _MISSING and _inspect(value)[0] != self.fingerprint


class _State:
    def __init__(self) -> None:
        self.namespaces: dict[int, dict[str, Any]] = {}
        self.sentinels: dict[int, object] = {}
        self.variables: dict[_Key, _Variable] = {}
        #: Each class that has arrived, which this also keeps alive.
        self.classes: dict[int, type] = {}
        #: The objects among the globals that the initializer uses.
        self.anchors: list[object] = []
        #: The user's modules that the initializer has imported.
        self.modules: dict[str, dict[str, Any]] = {}
        self.installed, self.installations, self.generation = b"", 0, 0
        #: During an installation: the variables so far, and the worker's own values of those that it has changed.
        self.arrived: dict[_Key, _Variable] = {}
        self.changed: dict[_Key, object] = {}

    def variable(self, holder: _Holder, name: str) -> _Variable:
        return self.variables.setdefault((id(holder), name), _Variable(holder, name))

    def expect(self, holder: _Holder, names: Iterable[str]) -> None:
        for name in names:
            if (key := (id(holder), name)) not in self.arrived:
                variable = self.arrived[key] = self.variable(holder, name)
                if variable.has_changed():
                    self.changed[key] = variable.value


_state = _State()


def namespace(token: int, basics: dict[str, Any]) -> dict[str, Any]:
    if token not in _state.namespaces:
        _state.namespaces[token] = _state.modules.get(basics.get("__name__", ""), basics)
    return _state.namespaces[token]


def sentinel(token: int) -> object:
    return _state.sentinels.setdefault(token, object())


def anchor(index: int) -> object:
    return _state.anchors[index]


def set_globals(holder: dict[str, Any], values: Mapping[str, object]) -> None:
    if _state.modules.get(holder.get("__name__", "")) is holder:
        values = {name: value for name, value in values.items() if name not in holder}
    _state.expect(holder, values)
    holder.update(values)


def set_function_state(function: FunctionType, state: tuple[Callable[..., object], object, dict[str, object]]) -> None:
    setter, own, used_globals = state
    set_globals(function.__globals__, used_globals)
    setter(function, own)


def make_class(token: int, make: Callable[..., type], args: tuple[object, ...]) -> type:
    """Only once, because making a class runs `__init_subclass__`, which may register it somewhere."""
    if token not in classes:
        kind = make(*args)
        classes[token] = _state.classes[id(kind)] = kind
        tokens[kind] = token
    return classes[token]


def set_class_state(kind: type, state: tuple[Callable[..., object], tuple[dict[str, object], object]]) -> None:
    setter, own = state
    _state.expect(kind, own[0].keys() - {"_abc_impl"})
    setter(kind, own)


def install(definitions: bytes) -> list[object]:
    """Takes over the client's values all together, so that those which share objects still do. Returns its list of anchors."""
    if not definitions or definitions == _state.installed:
        _state.installed = definitions or _state.installed  # The next comparison is then one of identity.
        return []
    _state.installed = b""
    generation = None
    try:
        _, _, (generation, anchors) = load_parts(definitions, 3)
    finally:
        arrived, changed, _state.arrived, _state.changed = _state.arrived, _state.changed, {}, {}
        _settle(arrived, changed, generation)
    _state.installed = definitions
    return list(anchors)


def _settle(arrived: dict[_Key, _Variable], changed: dict[_Key, object], generation: int | None) -> None:
    """The variables hold the client's values. Puts back those of the worker that it keeps. `generation` is None after an error."""
    _state.installations += 1
    for key in [key for key in changed if arrived[key].is_initialized or generation is None]:
        arrived.pop(key).set(changed.pop(key))
    inspected = {key: _inspect(variable.value) for key, variable in arrived.items()}
    same = {key for key, (fingerprint, _) in inspected.items() if fingerprint and fingerprint == arrived[key].fingerprint}
    if generation is not None and (generation != _state.generation or any(arrived[key].fingerprint for key in arrived.keys() - same)):
        _state.generation, same = generation, set()
        for variable in _state.variables.values():
            variable.fingerprint = None
    kept = same & changed.keys()
    for group in _sharing({key: _mutable_parts(pickler) for key, (_, pickler) in inspected.items()} if kept else {}):
        if group <= same and len({arrived[key].installation for key in group}) == 1:
            kept |= group if group & kept else set()
        elif lost := group & kept:
            kept -= lost
            names, others = (", ".join(sorted(name for _, name in keys)) for keys in (lost, group))
            remedy = "use them all in the initializer"
            print(f"coterie: this worker has dropped its changes to {names}, because {others} share objects ({remedy})", file=sys.stderr)
    for key, variable in arrived.items():
        if key in kept:
            variable.set(changed.get(key, variable.received))
        else:
            variable.received, variable.fingerprint, variable.installation = variable.value, inspected[key][0], _state.installations


def _sharing(parts: dict[_Key, set[int]]) -> list[set[_Key]]:
    """The groups of variables that are connected by common parts."""
    groups: list[tuple[set[_Key], set[int]]] = []
    for key, own in parts.items():
        joined = [group for group in groups if not own.isdisjoint(group[1])]
        groups = [group for group in groups if own.isdisjoint(group[1])]
        groups.append(({key}.union(*(keys for keys, _ in joined)), own.union(*(ids for _, ids in joined))))
    return [keys for keys, _ in groups if len(keys) > 1]


@contextlib.contextmanager
def initializing(definitions: bytes) -> Iterator[None]:
    """Protects what the block sets from the client's values."""
    anchors = install(definitions)
    holders: list[_Holder] = [*_state.namespaces.values(), *_state.classes.values()]

    def variables() -> list[_Variable]:
        return [_state.variable(holder, name) for holder in holders for name in (holder if isinstance(holder, dict) else vars(holder))]

    received, here = list(_state.variables.values()), os.getcwd() + os.sep
    before = {id(variable) for variable in variables()}
    yield
    for variable in received + [variable for variable in variables() if id(variable) not in before]:
        variable.is_initialized = variable.has_changed()
    _state.anchors = anchors
    for variable in received:
        if not variable.is_initialized:
            variable.fingerprint = _inspect(variable.value)[0]  # It depends on the anchors.
    # A lambda of such a module must see the same globals as its other functions.
    for name, module in list(sys.modules.items()):
        file = getattr(module, "__dict__", {}).get("__file__") or ""
        if name != "__main__" and file.startswith(here) and not file.startswith(f"{here}{DIRECTORY}/site/"):
            _state.modules[name] = vars(module)
