"""Decides which calls share a batch. No I/O, threads or clock."""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Hashable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, TypeVar

from ._modules import Code
from ._protocol import SLOW_SECONDS
from ._values import Part, Value, total_size

T = TypeVar("T")

#: A batch should take about this long: enough to hide a durable round trip, and little enough to keep the workers evenly loaded.
TARGET_SECONDS = 0.1
MAX_CALLS = 2048
#: The most bytes of arguments and functions in a batch, unless it has only one call.
MAX_BYTES = 4 << 20
#: Moving a function to a worker costs about a second for this many bytes.
BYTES_PER_SECOND = 10e6
#: Quick batches on their way for each worker: one runs while the others are being stored.
BATCHES_PER_WORKER = 3
#: A batch of joblib cannot end early, so its size grows by at most this factor at a time.
_GROWTH = 4
_REMEMBERED_FUNCTIONS = 1024


class TimedFuture(Future[T]):
    #: The seconds that the call has taken on its worker, and an estimate of those for moving its own data.
    cost: float | None = None
    #: The call's `own_size`.
    size: int = 0


@dataclass(eq=False, slots=True)
class Call:
    future: TimedFuture[Any]
    #: Calls with the same key are expected to take the same time.
    key: Hashable
    function: Part
    arguments: Part
    definitions: Part = b""
    values: tuple[Value, ...] = ()
    #: The user's modules when it was submitted. A batch has one version of them.
    code: Code | None = None
    #: Its future is running, so it can no longer be cancelled.
    was_sent: bool = False
    #: It gets a batch of its own.
    is_alone: bool = False
    has_large_result: bool = False
    #: A worker did not have its values.
    lacks_values: bool = False
    #: Its place in the order of submission.
    number: int = 0
    #: Those of the last batch that started with it.
    forecast: int | None = None
    ticket: int = 0

    @property
    def size(self) -> int:
        """Without the values."""
        return len(self.definitions) + len(self.function) + len(self.arguments)

    @property
    def own_size(self) -> int:
        """Without the definitions and the values that other calls have too."""
        own_values = total_size(value for value in self.values if not value.is_shared) if self.values else 0
        return len(self.function) + len(self.arguments) + own_values

    def cost(self, seconds: float, result_size: int) -> float:
        return seconds + (self.own_size + result_size) / BYTES_PER_SECOND


def next_size(size: int, calls: int, cost: float) -> int:
    """How many calls joblib should put into a batch instead of `size`, now that a batch of `calls` has cost so many seconds."""
    return max(1, min(int(calls * 2 * TARGET_SECONDS / cost), max(size, _GROWTH * calls), MAX_CALLS))


def target_seconds(call: Call) -> float:
    """A large function, which travels with every batch, is worth a longer batch."""
    return TARGET_SECONDS + (len(call.definitions) + len(call.function)) / BYTES_PER_SECOND


class Backlog:
    """The calls that wait in the client."""

    def __init__(self, max_calls: int | None = None) -> None:
        self._max_calls = min(MAX_CALLS, max_calls or MAX_CALLS)
        self._calls: deque[Call] = deque()
        self._seconds: dict[Hashable, float] = {}
        self._numbers = itertools.count()
        self._forecast = 0

    def __len__(self) -> int:
        return len(self._calls)

    def add(self, calls: list[Call]) -> None:
        for call in calls:
            call.number = next(self._numbers)
        self._calls.extend(calls)

    def put_back(self, calls: list[Call]) -> None:
        """Restores the order of submission."""
        earlier, last = [], max((call.number for call in calls), default=0)
        while self._calls and self._calls[0].number < last:
            earlier.append(self._calls.popleft())
        self._calls.extendleft(sorted(calls + earlier, key=lambda call: -call.number))

    def take_all(self) -> list[Call]:
        calls = list(self._calls)
        self._calls.clear()
        return calls

    def observe(self, key: Hashable, seconds: float) -> None:
        """Records the mean time of some calls. The estimate rises at once and falls gradually."""
        self._seconds[key] = max(seconds, (self._seconds.pop(key, seconds) + 3 * seconds) / 4)
        if len(self._seconds) > _REMEMBERED_FUNCTIONS:
            del self._seconds[next(iter(self._seconds))]

    def forecast(self, call: Call) -> int | None:
        """For the batch that starts with this call. None unless it is expected to be quick."""
        return self._forecast if self._seconds.get(call.key, float("inf")) < SLOW_SECONDS else None

    def revise(self, forecast: int | None, seconds: list[float]) -> bool:
        """Takes the times of the calls that a batch has run. Returns whether they refute the current forecast."""
        is_refuted = forecast == self._forecast and (not seconds or max(seconds) >= SLOW_SECONDS)
        self._forecast += is_refuted
        return is_refuted

    def take_batch(self, workers: int) -> list[Call]:
        """Marks the calls as running and drops cancelled and abandoned ones. Empty only if no call is left."""
        # Half of a worker's share at most, so that batches shrink towards the end and all workers finish together.
        limit = min(self._max_calls, max(1, len(self._calls) // (2 * workers)))
        batch: list[Call] = []
        values: set[Value] = set()
        seconds, size = 0.0, 0
        while self._calls and len(batch) < limit:
            call = self._calls[0]
            seconds += self._seconds.get(call.key, float("inf"))
            if batch:
                last = batch[-1]
                size += len(call.arguments) + len(call.function) * (call.function is not last.function)
                size += len(call.definitions) * (call.definitions is not last.definitions)
                size += sum(value.size for value in call.values if value not in values) if call.values else 0
                if call.is_alone or last.is_alone or call.code is not last.code or seconds > target_seconds(batch[0]) or size > MAX_BYTES:
                    break
            self._calls.popleft()
            if not call.future.done() if call.was_sent else call.future.set_running_or_notify_cancel():
                call.was_sent = True
                values.update(call.values)
                size = size if batch else len(call.arguments)
                batch.append(call)
            elif not batch:
                seconds = 0.0
        return batch
