"""Runs the calls of a retried map with its corrected function.

A shard cannot change, so it still has the earlier callable, to whose pickle its arguments may refer. The worker loads the corrected
globals and classes after the earlier ones, as if a notebook had defined them again, and takes only the arguments from the shard.
"""

from __future__ import annotations

import pickle
import pickletools
from collections.abc import Callable
from typing import Any, NamedTuple

from .._pickling import PLAIN_START, classes, load_parts
from .._protocol import DIRECTORY, Received
from .._state import _definitions
from ._value_files import ValueFiles

CORRECTION = f"{DIRECTORY}/correction"
_LOST = "the item is stored together with the map's earlier function, which cannot be loaded any more"


class Corrected(NamedTuple):
    #: Each of the two is a pickle with its buffers.
    definitions: tuple[bytes, list[bytes]]
    #: Unpickles as a list of the callable and of the script's definitions that the items may use.
    function: tuple[bytes, list[bytes]]
    #: For the token of each earlier class, that of the class which has its name now.
    successors: dict[int, int]


class Correction:
    def __init__(self, path: str, load: Callable[[Received, Received, Received], list[Any]], values: ValueFiles) -> None:
        """`load` returns the callable and the arguments of a shard's call."""
        with open(path, "rb") as file:
            self._corrected: Corrected = pickle.load(file)
        self._load, self._values = load, values
        #: The earlier definitions that were installed last. None before the first call.
        self._earlier: Received | None = None
        #: The earlier classes whose tokens lead to their successors.
        self._replaced: dict[int, type] = {}

    def parts(self, definitions: Received, function: Received, arguments: Received) -> list[Any]:
        """The corrected callable, and the call's arguments."""
        if type(arguments) is bytes and arguments.startswith(PLAIN_START):
            self._install(self._earlier or b"")
            loaded = pickle.loads(arguments)
        else:
            try:
                if definitions != self._earlier:
                    self._restore()
                    self._load(definitions, function, arguments)
                self._install(definitions)
                loaded = self._load(b"", function, arguments)[1]
            except Exception as error:
                self._install(b"")
                data = self._values.join(arguments)
                if (stand_in := _stand_in(self._values.join(function), data)) is None:
                    raise pickle.UnpicklingError(f"{_LOST}: keep what that has used, or submit the map again") from error
                loaded = load_parts(stand_in + data, 2, self._values.buffers(arguments))[1]
        data, buffers = self._corrected.function
        return [load_parts(data, 1, map(bytearray, buffers))[0][0], loaded]

    def _restore(self) -> None:
        classes.update(self._replaced)
        self._earlier, self._replaced = None, {}

    def _install(self, earlier: Received) -> None:
        if earlier != self._earlier:
            self._restore()
            data, buffers = self._corrected.definitions
            _definitions.install(data, lambda: map(bytearray, buffers))
            self._replaced = {old: classes[old] for old in self._corrected.successors if old in classes}
            classes.update({old: classes[new] for old, new in self._corrected.successors.items() if new in classes})
            self._earlier = earlier


def _stand_in(function: bytes, arguments: bytes) -> bytes | None:
    """A pickle that fills the memo with the strings of the callable's pickle. None if the arguments refer to other parts of that."""
    memo: list[str | None] = []
    last: str | None = None
    for step, value, _ in pickletools.genops(function):
        if step.name == "MEMOIZE":
            memo.append(last)
        if step.name != "FRAME":
            last = str(value) if "UNICODE" in step.name else None
    used = (value for step, value, _ in pickletools.genops(arguments) if step.name.endswith("GET"))
    if any(isinstance(number, int) and number < len(memo) and memo[number] is None for number in used):
        return None
    texts = ((text or "").encode(errors="surrogatepass") for text in memo)
    entries = (pickle.BINUNICODE + len(text).to_bytes(4, "little") + text + pickle.MEMOIZE + pickle.POP for text in texts)
    return pickle.PROTO + b"\x04" + b"".join(entries) + pickle.NONE + pickle.STOP
