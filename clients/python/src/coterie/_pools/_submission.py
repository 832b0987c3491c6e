"""Pickles the calls of one function, and hands them to the dispatcher in groups."""

from __future__ import annotations

import threading
import time
from collections.abc import Hashable
from typing import Any

from .._jobs._titles import function_name
from .._shipping._packing import PackedFunction
from .._state._values import total_size
from ._batching import Group, Receiver, fail
from ._dispatcher import Dispatcher

#: Calls are collected for this long before they are handed over, so that a slow iterable does not keep the workers waiting.
_COLLECT_SECONDS = 0.01
#: A batch lists the values of its calls, and would not hold the list of a much larger one.
_CALL_BYTES = 4 << 30


def _cost_key(function: object) -> Hashable:
    function = getattr(function, "func", function)
    return getattr(function, "__code__", None) or f"{type(function)} {getattr(function, '__qualname__', '')}"


class Submission:
    """One thread adds calls, and any may flush them. `timed` is the function whose earlier calls tell how long these will take."""

    def __init__(
        self, dispatcher: Dispatcher, timed: object, function: PackedFunction | Exception, receiver: Receiver, chunksize: int = 1
    ) -> None:
        self._dispatcher, self._key, self._function, self._receiver = dispatcher, (_cost_key(timed), chunksize), function, receiver
        self._timed = timed
        if timed is not int:  # `Executor.start` sends `int`.
            dispatcher.title = function_name(timed)
        self._lock = threading.RLock()
        self._groups: list[Group] = []
        #: The last group, if the next call can join it.
        self._open: Group | None = None
        self._due = time.monotonic() + _COLLECT_SECONDS
        self.count = self._flushed = 0

    def add(self, args: tuple[object, ...], kwargs: dict[str, Any]) -> int:
        """Returns the bytes that only this call needs. A call that cannot be pickled fails by itself."""
        try:
            if isinstance(function := self._function, Exception):
                raise function.with_traceback(None)
            began = time.monotonic()
            arguments, definitions = function.call((args, kwargs))
            with self._lock:
                if (group := self._open) and definitions is group.definitions and type(arguments) is bytes:
                    group.arguments.append(arguments)
                    size = len(arguments)
                else:
                    group = Group(self._receiver, self._key, function.function, [arguments], definitions, first=self.count)
                    size = self._begin(group)
                    if group.values:
                        carried = self._timed, *args, *kwargs.values()
                        self._dispatcher.copying.note_call(group, function, carried, time.monotonic() - began)
                self.count += 1
        except Exception as error:
            self.add_failure(error)
            return 0
        if time.monotonic() > self._due:
            self.flush()
        return size

    def _begin(self, group: Group) -> int:
        group.values = self._dispatcher.store.use(group.definitions, group.function, group.arguments[0])
        if group.size + total_size(group.values) > _CALL_BYTES:
            raise ValueError("the pickled call exceeds 4 GiB: ship the data with files=")
        self._groups.append(group)
        # The store learns that a value is shared from its second use, and need not hear of further ones.
        self._open = group if type(group.arguments[0]) is bytes and all(value.is_shared for value in group.values) else None
        return group.own_size

    def add_failure(self, error: Exception) -> None:
        self._open = None
        self.count += 1
        self._receiver.deliver(self.count - 1, [(False, error)])

    def flush(self) -> None:
        """If the dispatcher refuses the calls, as after a shutdown, they fail with the error that this raises."""
        with self._lock:
            groups, self._groups, self._open = self._groups, [], None
            if self.count > self._flushed:
                self._flushed = self.count
                try:
                    self._dispatcher.add(groups)
                except Exception as error:
                    fail(groups, error)
                    raise
            self._due = time.monotonic() + _COLLECT_SECONDS
