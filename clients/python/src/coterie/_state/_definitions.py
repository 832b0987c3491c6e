"""A worker's copy of the globals and classes that cannot be imported, such as those of a script or a notebook.

As in a process pool, all calls of a worker process share them, and see what the initializer and earlier calls have changed.
Unlike there, the client can change them. The worker then replaces only those, unless the initializer has set them, and warns
if what calls have stored in others may be derived from the old values. If that would lose what calls have stored, the call fails.

Pickles refer to the functions here. A token stands for an object of the client, which keeps that object alive.
"""

from __future__ import annotations

import contextlib
import hashlib
import logging
import operator
import pickle
import random
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any

from .._attributes import Place
from .._pickling import CACHED, Pickler, classes, load_parts, reduce_function, tokens
from . import _class_hooks, _generators
from ._shared import Marks, SharedObjects, are_counters, can_merge, conflict, holder_of
from ._snapshots import Snapshot
from ._stable import UNTRACKED

_MISSING = object()
_SINGLETONS = (type, FunctionType, ModuleType, logging.Logger, random.Random)
#: The entries of a larger value are not told apart, because fingerprints for them would double the time of its arrival.
_SPLIT_BYTES, _SPLIT_ENTRIES = 1 << 20, 10_000
_Key = tuple[int, str]
_Holder = dict[str, Any] | type
#: Makes new memory for the buffers of a pickle.
_Buffers = Callable[[], Iterable[bytearray | memoryview]]
#: Warnings that the client has not been sent yet.
notes: list[str] = []
#: The generators that this worker has named in a note. The client takes a second such note for another worker's.
_drawn: set[str] = set()
#: The attributes that `Setting`s have set in this worker: by full name, the object that has each, and the attribute's name.
settings: dict[str, tuple[object, str]] = {}
#: The `Start.known_classes`.
known_classes: Sequence[int] | None = None
#: What the script's functions find in place of built-in functions.
_overrides: dict[str, object] = {}


def fingerprint(value: object, limit: int) -> bytes | None:
    return _inspect(value, limit)[0]


shared = SharedObjects(lambda value, limit: _inspect(value, limit, has_anchors=False)[0])


def _limited_pickler(limit: int, take: Callable[[memoryview], object]) -> Pickler:
    def write(data: bytes) -> None:
        nonlocal limit
        raw = pickle.PickleBuffer(data).raw()
        if (limit := limit - len(raw)) < 0:
            raise OverflowError
        take(raw)

    return _ShallowPickler(SimpleNamespace(write=write))


def check_size(value: object, limit: int) -> None:
    """Raises `OverflowError` as soon as the value's pickle exceeds `limit` bytes."""
    _limited_pickler(limit, len).dump(value)


def _inspect(value: object, limit: int = sys.maxsize, has_anchors: bool = True) -> tuple[bytes | None, Pickler]:
    """The fingerprint, or None if the value cannot be pickled in `limit` bytes, and a pickler whose memo lists its parts."""
    digest = hashlib.sha256()
    pickler = _limited_pickler(limit, digest.update)
    if has_anchors:
        pickler.memo = {id(part): (index, part) for index, part in enumerate(_state.anchors)}  # Anchors count by identity only.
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
    """Pickles a value for its fingerprint. It leaves out the globals of functions, which have fingerprints of their own."""

    def __init__(self, file: object) -> None:
        super().__init__(file)
        self._strings: dict[str, str] = {}

    def persistent_id(self, obj: object) -> str | None:
        """Equal strings count as one, because which of them are identical depends on what the process has interned before.

        An object that is shared with a module counts as its name, because its changes are tracked separately.
        """
        if type(obj) is str:
            return self._strings.setdefault(obj, obj)
        return ".".join(shared.places[id(obj)]) if id(obj) in shared.places else None

    def reducer_override(self, obj: Any) -> Any:
        if default := _generators.reduce_default(obj):
            return default
        reduced = super().reducer_override(obj)
        is_by_value = isinstance(obj, FunctionType) and reduced is not NotImplemented and len(reduced) == 6
        return reduce_function(reduced, {})[0] if is_by_value else reduced


@dataclass
class _Variable:
    """A global or a class attribute."""

    holder: _Holder
    name: str
    #: The client's value and its fingerprint on arrival.
    received: object = _MISSING
    fingerprint: bytes | None = None
    #: Numbers the `install` that brought the value. Values of the same one share the objects that they share in the client.
    installation: int = 0
    is_initialized: bool = False
    #: The value is an object of a module, whose changes `shared` tracks.
    is_shared: bool = False
    #: How often the client had bound the name to another object.
    binding: int = 0
    #: The name of another variable that the client has changed since this one last arrived, for a warning.
    outdated_by: str = ""
    #: For a small dictionary or plain object, the marks of its entries on arrival.
    entries: Marks | None = None
    #: What `absorb` has found, until the client's new value has been noted.
    added: dict[object, object] | None = None
    #: For a random number generator, a fingerprint on arrival that also covers an anchor's content.
    generator_state: bytes | None = None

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
        if self.is_initialized or value is not self.received:
            return True
        return value is not _MISSING and not self.is_shared and _inspect(value)[0] != self.fingerprint

    def is_anchor(self) -> bool:
        return any(self.value is each for each in _state.anchors)

    def note_entries(self) -> None:
        value = self.value
        self.is_shared = id(value) in shared.places
        has_entries = (
            not self.is_shared and can_merge(value) and isinstance(holder_of(value), dict) and len(holder_of(value)) <= _SPLIT_ENTRIES
        )
        self.entries = shared.marks(holder_of(value)) if has_entries and _inspect(value, _SPLIT_BYTES)[0] else None

    def absorb(self, own: Any) -> bool:
        """Adds what calls have changed in `own` to the client's new value, entry by entry. False if a change would be lost."""
        old, value = self.entries, self.value
        if old is None or type(value) is not type(own):
            return False
        ours, theirs = ({key: shared.marks({key: part})[key] for key, part in holder_of(each).items()} for each in (own, value))
        keys = [key for key in old | ours if ours.get(key) not in (old.get(key), theirs.get(key))]
        if not isinstance(value, dict):
            return old.keys().isdisjoint(keys)  # An attribute that a call has added is a cache, which the new state needs afresh.
        if any(theirs.get(key) != old.get(key) and not are_counters(theirs.get(key), ours.get(key)) for key in keys):
            return False
        self.added = {key: holder_of(own).get(key, _MISSING) for key in keys}
        return True

    def has_cached_results(self) -> bool:
        value = self.value
        return isinstance(value, CACHED) and value.cache_info().currsize > 0

    def may_be_cache(self) -> bool:
        """Whether the value may derive from other globals. Counters and random generators do not; a class's attributes count singly."""
        is_counter = type(self.value) is type(self.received) is int
        return not (is_counter or isinstance(self.value, type) or _generators.is_generator(self.value))


class _State:
    def __init__(self) -> None:
        self.namespaces: dict[int, dict[str, Any]] = {}
        self.sentinels: dict[int, object] = {}
        self.variables: dict[_Key, _Variable] = {}
        #: Each class that has arrived, by its `id`. This keeps it alive, since `classes` and `tokens` are weak.
        self.classes: dict[int, type] = {}
        #: Anchors are the objects among the globals that the initializer uses. Later definitions refer to them instead of copies.
        self.anchors: list[object] = []
        #: The user's modules that the initializer has imported.
        self.modules: dict[str, dict[str, Any]] = {}
        self.installed, self.installing, self.installations = b"", b"", 0
        #: During an installation: the variables so far, and the worker's own values of those that it has changed.
        self.arrived: dict[_Key, _Variable] = {}
        self.changed: dict[_Key, object] = {}
        #: Whether the installation has run hooks of classes.
        self.has_run_hooks = False
        #: The variables with a random number generator of the client, until calls have drawn from it.
        self.generators: dict[_Key, _Variable] = {}

    def variable(self, holder: _Holder, name: str) -> _Variable:
        return self.variables.setdefault((id(holder), name), _Variable(holder, name))

    def expect(self, holder: _Holder, names: Iterable[str]) -> None:
        for name in names:
            if (key := (id(holder), name)) not in self.arrived:
                variable = self.arrived[key] = self.variable(holder, name)
                if variable.has_cached_results() or variable.has_changed():
                    self.changed[key] = variable.value


_state = _State()


def forget() -> None:
    """Later calls get the client's globals and classes again, whatever calls have done to them."""
    global _state
    _state = _State()
    classes.clear()
    tokens.clear()


def note_drawn_generators() -> None:
    for key, variable in list(_state.generators.items()):
        if variable.is_initialized or variable.value is not variable.received or variable.name in _drawn:
            del _state.generators[key]
        elif _inspect(variable.value, has_anchors=False)[0] != variable.generator_state:
            _drawn.add(variable.name)
            notes.append(_generators.drawn_note(variable.name))


def namespace(token: int, basics: dict[str, Any]) -> dict[str, Any]:
    if token not in _state.namespaces:
        _state.namespaces[token] = _state.modules.get(basics.get("__name__", ""), basics)
        if basics.get("__name__") == "__main__":
            basics.update(_overrides)
    return _state.namespaces[token]


def override_builtin(name: str, function: object) -> None:
    _overrides[name] = function
    for names in of_script()[:-1]:
        names.setdefault(name, function)


def of_script() -> list[dict[str, Any]]:
    """The globals of the script that have arrived, and its classes by name."""
    kinds = {kind.__name__: kind for kind in _state.classes.values() if kind.__module__ == "__main__"}
    return [*(names for names in _state.namespaces.values() if names.get("__name__") == "__main__"), kinds]


def sentinel(token: int) -> object:
    return _state.sentinels.setdefault(token, object())


def anchor(index: int) -> object:
    return _state.anchors[index]


def attach(place: Place, kind: type, args: tuple[object, ...]) -> object:
    return shared.attach(place, kind, args)


def choose(place: Place, copy: object) -> object:
    return shared.choose(place, copy)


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
    """Makes the class of a token only once, because that runs `__init_subclass__`, which may register it somewhere."""
    if token not in classes:
        if any(type(arg) is str and arg == UNTRACKED for arg in args[4:]):
            # The results of all workers that have this definition are then of one class.
            tracker = hashlib.sha256(b"%d" % token + _state.installing).hexdigest()
            args = (*args[:4], *(tracker if arg == UNTRACKED else arg for arg in args[4:]))
        has_hooks = any(each in tokens or shared.is_users(each.__module__) for each in _class_hooks.owners(args))
        with _undoing_hooks(known_classes is None or token in known_classes) if has_hooks else contextlib.nullcontext():
            kind = _class_hooks.rebuild(make, args)
        classes[token] = _state.classes[id(kind)] = kind
        tokens[kind] = token
    return classes[token]


@contextlib.contextmanager
def _undoing_hooks(is_known: bool) -> Iterator[None]:
    """Undoes what the hooks of a class do to values from the client, which have that already or get it when they next arrive.

    Anchors and the values in modules do not arrive again, so they keep the effect unless the class `is_known` to them.
    """
    _state.has_run_hooks = True
    own = [each for key, each in _state.variables.items() if (is_known if each.is_anchor() else key not in _state.arrived)]
    variables = [(each, each.value) for each in own]
    attributes = [(holder, name, getattr(holder, name, None)) for holder, name in settings.values() if is_known]
    snapshot = Snapshot([*(each[-1] for each in (*variables, *attributes)), *(shared.delivered() if is_known else ())])
    try:
        yield
    finally:
        snapshot.restore()
        for variable, value in variables:
            variable.set(value)
        for holder, name, value in attributes:
            if getattr(holder, name, None) is not value and isinstance(value, int):  # A count of the classes.
                setattr(holder, name, value)


def set_class_state(kind: type, state: tuple[Callable[..., object], tuple[dict[str, object], object]]) -> None:
    setter, own = state
    _state.expect(kind, own[0].keys() - {"_abc_impl"})
    setter(kind, own)


def install(definitions: bytes, buffers: _Buffers = tuple) -> list[object]:
    """Unpickles the client's globals and classes together, so that those which share objects still do. Returns the new anchors."""
    if not definitions or definitions == _state.installed:
        _state.installed = definitions or _state.installed  # The next comparison is then one of identity.
        return []
    _state.installed, _state.installing = b"", definitions
    bindings = None
    try:
        *_, (bindings, anchors, contents) = load_parts(definitions, 5, buffers())
        if _state.has_run_hooks:
            # Hooks have registered classes in values that already had them. The classes exist now, so fresh values stay as they are.
            *_, (bindings, anchors, contents) = load_parts(definitions, 5, buffers())
        for place, values in contents:
            if shared.merge(place, values):
                for variable in _state.variables.values():
                    variable.outdated_by = place[1]
    finally:
        arrived, changed, _state.arrived, _state.changed = _state.arrived, _state.changed, {}, {}
        _state.has_run_hooks = False
        problem = _settle(arrived, changed, bindings)
    if problem:
        raise problem
    _state.installed = definitions
    return list(anchors)


def _settle(arrived: dict[_Key, _Variable], changed: dict[_Key, object], bindings: dict[_Key, int] | None) -> RuntimeError | None:
    """After `install` has set the client's values, restores those of the worker that stay. `bindings` is None after an error.

    Returns an error if the two cannot be combined. The worker's values then stay too, so that the same call fails again.
    """
    problem = None
    _state.installations += 1
    for key in [key for key in changed if arrived[key].is_initialized or bindings is None]:
        arrived.pop(key).set(changed.pop(key))
    inspected = {key: _inspect(variable.value) for key, variable in arrived.items()}
    same = {key for key, (fingerprint, _) in inspected.items() if fingerprint and fingerprint == arrived[key].fingerprint}
    edited = {key for key in changed.keys() - same if changed[key] is arrived[key].received and arrived[key].fingerprint}
    for (token, name), binding in (bindings or {}).items():
        if (key := (id(_state.namespaces.get(token)), name)) in arrived and arrived[key].binding != binding:
            arrived[key].binding = binding
            same.discard(key)
            edited.discard(key)
    for key in sorted(edited):
        if not isinstance(changed[key], (type, FunctionType, CACHED)) and not arrived[key].absorb(changed[key]):
            problem = conflict(key[1])
            arrived.pop(key).set(changed.pop(key))
            del inspected[key]
    if replaced := [key[1] for key in arrived.keys() - same if arrived[key].fingerprint]:
        for variable in _state.variables.values():
            variable.outdated_by = min(replaced)
    kept = same & changed.keys()
    for group in _sharing({key: _mutable_parts(pickler) for key, (_, pickler) in inspected.items()} if kept else {}):
        if group <= same and len({arrived[key].installation for key in group}) == 1:
            kept |= group if group & kept else set()
        elif lost := {key for key in group & kept if not arrived[key].absorb(changed[key])}:
            names, others = (", ".join(sorted(name for _, name in keys)) for keys in (lost, group))
            remedy = "use them all in the initializer"
            problem = RuntimeError(f"calls have changed {names}, which would be lost, because {others} share objects: {remedy}")
            for key in group:
                variable = arrived.pop(key)
                variable.added = None
                variable.set(changed.get(key, variable.received))
        else:
            kept -= group
    for key, variable in arrived.items():
        cause, variable.outdated_by = variable.outdated_by, ""
        added, variable.added = variable.added, None
        if key in kept:
            variable.set(changed.get(key, variable.received))
        else:
            variable.received, variable.fingerprint, variable.installation = variable.value, inspected[key][0], _state.installations
            if key not in same:
                variable.note_entries()
            if _generators.is_generator(variable.value) and not variable.is_anchor():
                _state.generators[key], variable.generator_state = variable, _inspect(variable.value, has_anchors=False)[0]
            for entry, part in (added or {}).items():
                holder = holder_of(variable.value)
                holder.pop(entry, None) if part is _MISSING else operator.setitem(holder, entry, part)
        if cause not in ("", variable.name) and (added or key in kept and key in changed) and variable.may_be_cache():
            risk = f"{cause} has changed, and workers keep what calls have stored in {variable.name}"
            notes.append(f"{risk}: if that depends on {cause}, define {variable.name} again")
    return problem


def _sharing(parts: dict[_Key, set[int]]) -> list[set[_Key]]:
    """The groups of variables that are connected by common parts."""
    groups: list[tuple[set[_Key], set[int]]] = []
    for key, own in parts.items():
        joined = [group for group in groups if not own.isdisjoint(group[1])]
        groups = [group for group in groups if own.isdisjoint(group[1])]
        groups.append(({key}.union(*(keys for keys, _ in joined)), own.union(*(ids for _, ids in joined))))
    return [keys for keys, _ in groups if len(keys) > 1]


@contextlib.contextmanager
def initializing(definitions: bytes, buffers: _Buffers) -> Iterator[None]:
    """A context for the initializer. Later definitions do not overwrite the variables that it sets."""
    anchors = install(definitions, buffers)
    holders: list[_Holder] = [*_state.namespaces.values(), *_state.classes.values()]

    def variables() -> list[_Variable]:
        return [_state.variable(holder, name) for holder in holders for name in (holder if isinstance(holder, dict) else vars(holder))]

    received = list(_state.variables.values())
    before = {id(variable) for variable in variables()}
    yield
    for variable in received + [variable for variable in variables() if id(variable) not in before]:
        variable.is_initialized = variable.has_changed()
    _state.anchors = anchors
    for variable in received:
        if not variable.is_initialized:
            variable.fingerprint = _inspect(variable.value)[0]  # Anchors change fingerprints.
    # A lambda of a module that the initializer has imported must see the same globals as the module's other functions.
    for name, module in list(sys.modules.items()):
        if shared.is_users(name):
            _state.modules[name] = vars(module)
