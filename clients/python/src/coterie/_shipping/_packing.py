"""Pickles calls in the client, in the parts that a process pool also tells apart.

The callable and its arguments are copied for each call. The globals and classes that they use but cannot import are their
definitions, which a worker keeps: see `_definitions`.
"""

from __future__ import annotations

import copy
import copyreg
import operator
import pickle
import secrets
import sys
import time
import warnings
from collections.abc import Callable, Container, Mapping, Sequence
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import Any, TypeVar

from .. import _arrays
from .._attributes import Place, index, is_marker
from .._errors import JobWarning
from .._files._windows import is_windows, shipped_name
from .._pickling import CACHED, Pickler, are_plain, class_of, classes, is_importable, reduce_for_any_system, reduce_function
from .._protocol import Deferred
from .._state import _definitions, _generators, _shared, _stable, _unchanged
from .._state._positions import Positions
from .._state._references import References
from .._state._values import Part, Store, Writer, flatten, join
from ._changes import Inputs
from ._loop_arrays import LoopArrays

#: A placeholder for a part. It adds nothing to the memo that the parts share.
_NOTHING = pickle.dumps((), pickle.HIGHEST_PROTOCOL)
_BASIC_GLOBALS = ("__name__", "__package__", "__path__", "__file__")
_ATOMS = (BuiltinFunctionType, ModuleType, str, bytes, int, float, type(None))
#: A larger object of the initializer is not pickled again for each call, just to see whether it has changed.
_WATCHED_BYTES = 64 << 10
#: If the memo of a pickler is larger, only the globals themselves are looked up in modules, and not their parts.
_SEARCHED_MEMO_BYTES = 1 << 20
#: A global, by the token of its namespace and its name, or a class, by its token and "".
_Need = tuple[int, str]
_Shared = tuple[Place, object]
#: Tells whether the pool that an executor stands in for would share an array with its workers.
Sharing = Callable[[Any], bool] | None


class Packer:
    """Pickles the calls of one executor. It gives namespaces and classes tokens, by which the workers recognize them."""

    def __init__(self, own_modules: Container[str] = (), is_stable: bool = False, by_name: bool = False) -> None:
        """With `is_stable`, equal calls have equal pickles in every process. With `by_name`, calls have no definitions."""
        self._own_modules, self.is_stable = own_modules, is_stable
        self.by_name = by_name
        self._token: Callable[[object], int] = _stable.Tokens().of if is_stable else id
        #: The names of the shipped files.
        self.shipped: Callable[[], Container[str]] = tuple
        self._has_changed_name = False
        self.store, self.references = Store(), References()
        self.positions: Positions = Positions()
        #: The modules and names of the functions without a module to import that arguments refer to.
        self.item_functions: set[tuple[str, str]] = set()
        self._objects: dict[int, Any] = {}
        #: With `is_stable`, the paths in the initializer and in definitions.
        self._paths: set[str] = set()
        self._inputs = Inputs()
        #: Anchors: the objects among the initializer's globals. Later definitions refer to the worker's copies, which it may have filled.
        self._anchors: list[object] = []
        #: The fingerprints of the small anchors, by their identities.
        self._watched: dict[int, bytes | None] = {}
        #: How often each global was bound to another object, even an equal one, as when a notebook's cell `cache = {}` runs again.
        self._bindings: dict[_Need, int] = {}
        self._identities: dict[_Need, int] = {}
        #: The last simple function's parts, the size of `sys.modules` (a new submodule can change its pickle), and its pickles.
        self._last: tuple[list[object], int, PackedFunction] | None = None

    def function(self, function: Callable[..., object], sharing: Sharing = None) -> PackedFunction:
        parts, last = _unchanged.parts_of(function), self._last
        if parts and last and last[1] == len(sys.modules) and _unchanged.are_identical(parts, last[0]):
            return last[2].again()
        packed = PackedFunction(self, function, sharing)
        self._last = (parts, len(sys.modules), packed.again()) if parts else None
        return packed

    def name_for_nodes(self, obj: object) -> str | None:
        """What takes the place of a string, if it names a shipped file with backslashes."""
        if type(obj) is not str or not (name := shipped_name(obj, self.shipped())):
            return None
        if not self._has_changed_name:
            self._has_changed_name, remedy = True, "use pathlib.Path if calls return such names"
            warnings.warn(
                f"calls get the names of shipped files with slashes, such as {name} for {obj}: {remedy}", JobWarning, stacklevel=1
            )
        return name

    def token(self, value: object) -> int:
        self._objects[token := self._token(value)] = value
        return token

    def namespace(self, names: dict[str, Any]) -> Deferred:
        basics = {name: names[name] for name in _BASIC_GLOBALS if name in names}
        if self.is_stable and type(basics.get("__file__")) is str:  # As a string, it would make the file's comments count.
            basics["__file__"] = Deferred(str, basics["__file__"].encode(errors="surrogatepass"), "utf-8", "surrogatepass")
        return Deferred(_definitions.namespace, self.token(names), basics)

    @property
    def classes(self) -> list[type]:
        """Those that were pickled by value."""
        return [value for value in self._objects.values() if isinstance(value, type)]

    @property
    def namespaces(self) -> dict[str, int]:
        """The token of the first namespace of each name."""
        return {str(value.get("__name__")): token for token, value in reversed(self._objects.items()) if isinstance(value, dict)}

    def succeed(self, namespaces: Mapping[str, int]) -> None:
        """Lets functions share these `namespaces` of another packer in a worker, and nothing else. Call this first."""
        self._token = _stable.Tokens(secrets.token_hex(16), namespaces).of

    def without_definitions(self, value: object) -> Part:
        return _CallPickler(self).part(value)

    def initializer(self, function: Callable[..., object], args: tuple[object, ...]) -> Callable[[], bytes]:
        """Pickles the function and its arguments now. The returned function adds their definitions, as those are at that time."""
        pickler = _CallPickler(self, sharing=None if self.by_name else _arrays.is_shared_by_fork)
        parts = pickler.part(function), pickler.part((args, {}))
        self._paths |= pickler.paths
        return lambda: pickle.dumps((flatten(self.definitions(pickler.needs, is_initializer=True)), flatten(join(*parts))))

    def definitions(self, needs: dict[_Need, object], is_initializer: bool = False, copied: dict[str, object] | None = None) -> Part:
        """`copied` receives the globals that the pickle holds, by name."""
        if not needs:
            return b""
        roots = [
            Deferred(_definitions.set_globals, self.namespace(self._objects[token]), {name: value}) if name else value
            for (token, name), value in needs.items()
        ]
        pickler = _DefinitionPickler(self)
        parts = [pickler.refer_to(self._anchors), _NOTHING, _NOTHING, pickler.part(roots)]
        used = {need: value for need, value in (needs | pickler.used_globals).items() if not isinstance(value, _ATOMS)}
        if copied is not None:
            named = ((name, value) for (_, name), value in (needs | pickler.used_globals).items() if name)
            copied.update((name, value) for name, value in named if id(value) not in self._watched)
        merged, chosen = self._find_shared(pickler, used)
        if merged or chosen:
            pickler = _DefinitionPickler(self)
            parts = [
                pickler.refer_to(self._anchors),
                pickler.substitute([(value, Deferred(_definitions.attach, place, *_shared.empty(value))) for place, value in merged]),
                pickler.substitute([(value, Deferred(_definitions.choose, place, value)) for place, value in chosen]),
                pickler.part(roots),
            ]
        self._paths |= pickler.paths
        for need, value in used.items():
            if self._identities.setdefault(need, id(value)) != id(value):
                self._identities[need], self._bindings[need] = id(value), self._bindings.get(need, 0) + 1
            if (known := self._watched.get(id(value))) and known != _definitions.fingerprint(value, _WATCHED_BYTES):
                self._watched[id(value)] = None
                problem = f"{need[1]} has changed since the first call, but workers keep their copy, because the initializer uses it"
                warnings.warn(f"{problem}: pass the value as an argument, or create another executor", JobWarning, stacklevel=1)
        if is_initializer:
            objects = {id(value): value for value in used.values() if not isinstance(value, (type, FunctionType, CACHED))}
            self._anchors = list(objects.values())
            self._watched = {key: _definitions.fingerprint(value, _WATCHED_BYTES) for key, value in objects.items()}
        bindings = {need: self._bindings[need] for need in used if need in self._bindings}
        contents = [(place, _shared.contents(value)) for place, value in merged]
        return join(*parts, pickler.part((bindings, self._anchors if is_initializer else (), contents)))

    def inputs(self, paths: set[str]) -> bytes:
        """A digest of the files at these paths, and at the paths in the initializer and in definitions."""
        return self._inputs.digest(paths | self._paths)

    def _find_shared(self, pickler: _PartPickler, used: dict[_Need, object]) -> tuple[list[_Shared], list[_Shared]]:
        """Finds pickled objects that are attributes of modules: those that a worker can merge into its own, and the other globals."""
        if any(self._identities.get(need) != id(value) for need, value in used.items()):
            index.refresh(self._own_modules)
        objects = {id(value): value for value in used.values()}
        if sys.getsizeof(pickler) <= _SEARCHED_MEMO_BYTES:
            objects |= {key: part for key, (_, part) in pickler.memo.copy().items() if index.find(part) and _shared.can_merge(part)}
        for anchor in self._anchors:
            objects.pop(id(anchor), None)
        found = [(place, value) for value in objects.values() if (place := index.find(value)) and not is_marker(value)]
        found.sort(key=lambda each: each[0])
        self.references.modules.update(module for (module, _), _ in found)
        return [each for each in found if _shared.can_merge(each[1])], [each for each in found if not _shared.can_merge(each[1])]


class PackedFunction:
    """A callable as it is now, for any number of calls."""

    def __init__(self, packer: Packer, function: Callable[..., object], sharing: Sharing = None) -> None:
        self._packer, self._pickler = packer, _CallPickler(packer, sharing=sharing)
        self.is_of_library, began = sharing is not None, time.monotonic()
        self.globals: dict[str, object] = {}
        self.function = self._pickler.part(function)
        self.definitions = packer.definitions(self._pickler.needs, copied=self.globals)
        #: How long the pickling took.
        self.seconds = time.monotonic() - began
        self._extended: dict[frozenset[_Need], Part] = {}

    def again(self) -> PackedFunction:
        """A copy for later calls. It forgets the definitions of arguments, whose classes may have changed since."""
        other = copy.copy(self)
        other._extended, other.seconds = {}, 0.0
        return other

    def call(self, arguments: tuple[tuple[object, ...], dict[str, Any]]) -> tuple[Part, Part]:
        """The pickled arguments, and the definitions of the whole call."""
        args, kwargs = arguments
        if (
            not kwargs
            and not self._packer.is_stable
            and are_plain(args)
            and not (is_windows() and any(map(self._packer.name_for_nodes, args)))
        ):
            # This protocol numbers the objects in its memo, so the part can follow that of the callable.
            return pickle.dumps(arguments, 3), self.definitions
        pickler, needs = _CallPickler(self._packer, self._pickler), self._pickler.needs
        # An argument that is also a part of the callable remains one.
        pickler.memo = self._pickler.memo
        data, definitions = pickler.part(arguments), self.definitions
        for (_, name), value in pickler.needs.items():
            if type(value) is FunctionType:
                self._packer.item_functions.add((value.__module__, name))
        if pickler.needs and (more := frozenset(pickler.needs.keys() - needs.keys())):
            if more not in self._extended:
                self._extended[more] = self._packer.definitions(needs | pickler.needs)
            definitions = self._extended[more]
        if self._packer.is_stable:  # A worker ignores what follows the arguments, and the cache does not.
            data = join(data, self._packer.inputs(self._pickler.paths | pickler.paths))
        return data, definitions


def _with_names(packer: Packer, stand_ins: _stable.StandIns | None) -> Callable[[object], object]:
    """A `persistent_id` is the only hook that sees strings."""

    def stand_in(obj: object) -> object:
        name = packer.name_for_nodes(obj)
        return stand_ins(name or obj) if stand_ins else name

    return stand_in


class _PartPickler(Pickler):
    """Pickles several values, one part for each. The parts share a memo, so `load_parts` must read them together."""

    memo: Any

    def __init__(self, packer: Packer, earlier: _PartPickler | None = None) -> None:
        self._packer, self._file = packer, Writer(packer.store)
        self._stand_ins: _stable.StandIns | None = _stable.StandIns(earlier._stand_ins if earlier else None) if packer.is_stable else None
        if stand_in := _with_names(packer, self._stand_ins) if is_windows() else self._stand_ins:
            self.persistent_id: Callable[[object], object] = stand_in
        super().__init__(self._file, buffer_callback=self._file.keeps_in_band)

    @property
    def paths(self) -> set[str]:
        return self._stand_ins.paths if self._stand_ins else set()

    def part(self, value: object) -> Part:
        self.dump(value)
        return self._file.take()

    def reducer_override(self, obj: Any) -> Any:
        if is_marker(obj) and (place := index.find(obj)):
            self._packer.references.modules.add(place[0])
        elif type(obj) is object:
            return _definitions.sentinel, (self._packer.token(obj),)
        if default := _generators.reduce_default(obj):
            return default
        reduced = super().reducer_override(obj)
        if reduced is NotImplemented:
            self._packer.references.note(obj)
            return self._reduce_stable(obj) if self._packer.is_stable else reduced
        if len(reduced) < 6:
            return reduced
        if isinstance(obj, FunctionType):
            return self._reduce_function(obj, *reduce_function(reduced, self._packer.namespace(obj.__globals__)))
        classes[self._packer.token(obj)] = obj
        if self._packer.is_stable:
            reduced[2][0].pop("__slotnames__", None)  # Pickling an instance adds this, which would change the digest.
            reduced[2][0].pop("__firstlineno__", None)
            reduced = reduced[0], _stable.untracked(reduced[1], _stable.UNTRACKED), *reduced[2:]
        return self._reduce_class(obj, reduced)

    def _reduce_stable(self, obj: Any) -> Any:
        kind: type = type(obj)
        if kind is CodeType:
            return self._packer.positions.reduce(obj)
        self._packer.positions.note(obj)
        if kind is TypeVar and kind in self.dispatch_table:
            reduced: Any = self.dispatch_table[kind](obj)
            return reduced[0], _stable.untracked(reduced[1], None)
        return NotImplemented

    def _reduce_function(self, function: FunctionType, reduced: tuple[Any, ...], used_globals: dict[str, object]) -> tuple[Any, ...]:
        raise NotImplementedError

    def _reduce_class(self, kind: type, reduced: tuple[Any, ...]) -> tuple[Any, ...]:
        raise NotImplementedError


class _CallPickler(_PartPickler):
    """Pickles a callable or arguments. Globals and classes that a worker cannot import become references, listed in `needs`."""

    def __init__(self, packer: Packer, earlier: _CallPickler | None = None, sharing: Sharing = None) -> None:
        if packer.by_name:
            self.dispatch_table: Any = copyreg.dispatch_table
        super().__init__(packer, earlier)
        self._sharing: Sharing = earlier._sharing if earlier else sharing
        self.needs: dict[_Need, object] = {}

    def reducer_override(self, obj: Any) -> Any:
        if _arrays.is_array(obj):
            if isinstance(self._sharing, LoopArrays) and (known := self._sharing.reduce(obj, self._file)):
                return known
            is_shared = self._sharing and obj.flags.writeable and self._sharing(obj)
            return _arrays.reduce_protected(obj) if is_shared else _arrays.reduce_writable(obj)
        if self._packer.by_name:
            self._packer.references.note(obj)
            return reduce_for_any_system(obj) or NotImplemented
        # A function of the script usually travels by name. Trying that first saves cloudpickle's work.
        is_main = type(obj) is FunctionType and obj.__module__ == "__main__"
        is_cached = type(obj) is CACHED and hasattr(obj, "__qualname__") and not is_importable(obj)
        return (is_main or is_cached) and self._by_name(obj) or super().reducer_override(obj)

    def _by_name(self, function: FunctionType) -> tuple[Any, ...] | None:
        # A decorator's wrapper has the globals of the decorator's module.
        for names in (getattr(function, "__globals__", {}), getattr(sys.modules.get(function.__module__), "__dict__", {})):
            if names.get(function.__qualname__) is function:
                self.needs[self._packer.token(names), function.__qualname__] = function
                return operator.getitem, (self._packer.namespace(names), function.__qualname__)
        return None

    def _reduce_function(self, function: FunctionType, reduced: tuple[Any, ...], used_globals: dict[str, object]) -> tuple[Any, ...]:
        if reference := self._by_name(function):
            return reference
        self.needs.update(((self._packer.token(function.__globals__), name), value) for name, value in used_globals.items())
        return reduced

    def _reduce_class(self, kind: type, reduced: tuple[Any, ...]) -> tuple[Any, ...]:
        self.needs[(token := self._packer.token(kind)), ""] = kind
        return class_of, (token,)


class _DefinitionPickler(_PartPickler):
    def __init__(self, packer: Packer) -> None:
        super().__init__(packer)
        self.used_globals: dict[_Need, object] = {}

    def reducer_override(self, obj: Any) -> Any:
        if _arrays.is_array(obj) and obj.flags.writeable and _arrays.is_shared_by_fork(obj):
            return _arrays.reduce_protected(obj)
        return super().reducer_override(obj)

    def refer_to(self, anchors: Sequence[object]) -> Part:
        return self.substitute([(value, Deferred(_definitions.anchor, number)) for number, value in enumerate(anchors)])

    def substitute(self, pairs: Sequence[tuple[object, Deferred]]) -> Part:
        """Returns a part after which each object of `pairs` unpickles as the result of its `Deferred`, in all later parts."""
        if not pairs:
            return _NOTHING
        data, memo = self.part([reference for _, reference in pairs]), self.memo.copy()
        for value, reference in pairs:
            number, _ = memo.pop(id(reference))
            if id(value) in memo:  # The size of the memo numbers the next object, so it must stay the same.
                memo[id(reference)] = memo[id(value)][0], reference
            memo[id(value)] = number, value
        self.memo = memo
        return data

    def _reduce_function(self, function: FunctionType, reduced: tuple[Any, ...], used_globals: dict[str, object]) -> tuple[Any, ...]:
        self.used_globals.update(((self._packer.token(function.__globals__), name), value) for name, value in used_globals.items())
        return *reduced[:2], (reduced[5], reduced[2], used_globals), None, None, _definitions.set_function_state

    def _reduce_class(self, kind: type, reduced: tuple[Any, ...]) -> tuple[Any, ...]:
        args = self._packer.token(kind), *reduced[:2]
        return _definitions.make_class, args, (reduced[5], reduced[2]), None, None, _definitions.set_class_state
