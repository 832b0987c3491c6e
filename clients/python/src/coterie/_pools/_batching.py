"""Decides which calls share a batch. No I/O, threads or clock."""

from __future__ import annotations

import bisect
import contextlib
import itertools
from collections import deque
from collections.abc import Hashable, Sequence
from concurrent.futures import CancelledError, Future, InvalidStateError
from dataclasses import dataclass, replace
from typing import Any, Protocol, TypeVar

from .._protocol import SLOW_SECONDS
from .._shipping._modules import Code
from .._state._values import Part, Value, total_size
from ._delivery import Pack

T = TypeVar("T")
#: Whether a call has succeeded, and its value or exception.
Result = tuple[bool, Any]

#: A batch should take about this long: enough to hide a durable round trip, and little enough to keep the workers evenly loaded.
TARGET_SECONDS = 0.1
#: A batch costs the client and the nodes several milliseconds, so a large map is not cut into shorter ones than this.
_LEAST_SECONDS = 0.02
MAX_CALLS = 2048
#: The most bytes of arguments and functions in a batch, unless it has only one call.
MAX_BYTES = 4 << 20
#: The assumed rate at which functions, arguments and results move between client and worker.
BYTES_PER_SECOND = 10e6
#: How many quick batches may be unanswered for each worker: one runs while the others travel.
BATCHES_PER_WORKER = 3
#: A batch of joblib cannot end early, so its size grows by at most this factor at a time.
_GROWTH = 4
_REMEMBERED_FUNCTIONS = 1024
#: The estimate for a function that has not run yet, whose calls therefore go alone.
_UNKNOWN_SECONDS = 1e9


class Receiver(Protocol):
    """Takes the results of one call, or of all calls of a map."""

    def start(self) -> bool:
        """Called whenever calls are about to be sent. Returns False if their results are no longer wanted."""

    def deliver(self, first: int, results: list[Result]) -> None:
        """Takes the results of consecutive calls, once for each call, in any thread."""


class TimedFuture(Future[T]):
    """The `Receiver` of a single call."""

    #: The seconds that the call has taken on its worker, and an estimate of those for moving its own data.
    cost: float | None = None
    _has_started = False

    def start(self) -> bool:
        if self._has_started:
            return not self.done()
        self._has_started = True
        return self.set_running_or_notify_cancel()

    def deliver(self, first: int, results: list[Result]) -> None:
        ((is_success, value),) = results
        if not self._has_started and isinstance(value, CancelledError):
            self.cancel()
        if self.start():
            with contextlib.suppress(InvalidStateError):  # The user has just set a result.
                self.set_result(value) if is_success else self.set_exception(value)


@dataclass(eq=False, slots=True)
class Group:
    """Consecutive calls that differ only in small arguments. The client keeps no record of a single call."""

    receiver: Receiver
    #: Calls with the same key are expected to take the same time.
    key: Hashable
    function: Part
    #: One for each call.
    arguments: list[Part]
    definitions: Part = b""
    values: tuple[Value, ...] = ()
    #: The place of the first call among those of the receiver, and among all calls of the executor.
    first: int = 0
    number: int = 0
    #: The user's modules when the calls were submitted. A batch has one version of them.
    code: Code | None = None
    #: When the calls were submitted, in nanoseconds since 1970.
    submitted: int = 0
    was_sent: bool = False
    #: Each call gets a batch of its own.
    is_alone: bool = False
    #: How often a worker could not get the values.
    misses: int = 0
    #: The `Batch.forecast`, the `Batch.ticket` and the packs of the last batch that started with this group.
    forecast: int | None = None
    ticket: int = 0
    packs: Sequence[Pack] = ()
    #: How long the client took to pickle large values again for the first call. None if the calls repeat no such value.
    copy_seconds: float | None = None

    @property
    def size(self) -> int:
        """The bytes of the first call, without the values."""
        return len(self.definitions) + len(self.function) + len(self.arguments[0])

    @property
    def own_size(self) -> int:
        """The bytes of the first call, without the definitions and the values that other calls have too."""
        return len(self.function) + len(self.arguments[0]) + total_size(value for value in self.values if not value.is_shared)

    def cost(self, seconds: float, result_size: int) -> float:
        return seconds + (self.own_size + result_size) / BYTES_PER_SECOND

    def part(self, start: int, end: int | None = None) -> Group:
        if len(arguments := self.arguments[start:end]) == len(self.arguments):
            return self
        seconds = 0.0 if start and self.copy_seconds else self.copy_seconds
        return replace(self, arguments=arguments, copy_seconds=seconds, first=self.first + start, number=self.number + start)


def fail(groups: list[Group], error: BaseException) -> None:
    for group in groups:
        group.receiver.deliver(group.first, [(False, error)] * len(group.arguments))


def next_size(size: int, calls: int, cost: float) -> int:
    """How many calls joblib should put into a batch instead of `size`, now that a batch of `calls` has cost so many seconds."""
    return max(1, min(int(calls * 2 * TARGET_SECONDS / cost), max(size, _GROWTH * calls), MAX_CALLS))


def target_seconds(group: Group) -> float:
    """A large function, which travels with every batch, is worth a longer batch."""
    return TARGET_SECONDS + (len(group.definitions) + len(group.function)) / BYTES_PER_SECOND


class Backlog:
    """The calls that wait in the client."""

    def __init__(self, max_calls: int | None = None) -> None:
        self._max_calls = min(MAX_CALLS, max_calls or MAX_CALLS)
        self._groups: deque[Group] = deque()
        self._seconds: dict[Hashable, float] = {}
        self._waiting = self._submitted = self._forecast = 0

    def __len__(self) -> int:
        return self._waiting

    def add(self, groups: list[Group]) -> None:
        for group in groups:
            group.number = self._submitted
            self._submitted += len(group.arguments)
            self._waiting += len(group.arguments)
        self._groups.extend(groups)

    def put_back(self, groups: list[Group]) -> None:
        """Returns calls that have to be sent again to their place in the order of submission."""
        earlier, last = [], max([group.number for group in groups], default=0)
        while self._groups and self._groups[0].number < last:
            earlier.append(self._groups.popleft())
        self._groups.extendleft(sorted(groups + earlier, key=lambda group: -group.number))
        self._waiting += sum([len(group.arguments) for group in groups])

    def take_all(self) -> list[Group]:
        groups, self._waiting = list(self._groups), 0
        self._groups.clear()
        return groups

    def observe(self, key: Hashable, seconds: float) -> None:
        """Records the mean time of some calls. The estimate rises at once and falls gradually."""
        self._seconds[key] = max(seconds, (self._seconds.pop(key, seconds) + 3 * seconds) / 4)
        if len(self._seconds) > _REMEMBERED_FUNCTIONS:
            del self._seconds[next(iter(self._seconds))]

    def forecast(self, group: Group) -> int | None:
        """The `Batch.forecast` of a batch that starts with this group. None unless it is expected to be quick."""
        return self._forecast if self._estimate(group) < SLOW_SECONDS else None

    def revise(self, forecast: int | None, seconds: list[float]) -> bool:
        """Starts a new forecast, and returns True, if a batch of the current one has met a slow call or was refused by its worker."""
        is_refuted = forecast == self._forecast and (not seconds or max(seconds) >= SLOW_SECONDS)
        self._forecast += is_refuted
        return is_refuted

    def _most_calls(self, workers: int) -> int:
        """Half of a worker's share, so that batches shrink towards the end and all workers finish together.

        Very quick calls get half of a worker's share of their whole map, because smaller batches would cost more than they gain.
        """
        group = self._groups[0]
        least = min((group.first + self._waiting) // (2 * workers), int(_LEAST_SECONDS / self._estimate(group)))
        return min(self._max_calls, max(1, least, self._waiting // (2 * workers)))

    def _estimate(self, group: Group) -> float:
        return max(1e-9, self._seconds.get(group.key, _UNKNOWN_SECONDS))

    def take_batch(self, workers: int) -> list[Group]:
        """Marks the calls as running and drops cancelled and abandoned ones. Empty only if no call is left."""
        room = self._most_calls(workers) if self._groups else 0
        batch: list[Group] = []
        values: set[Value] = set()
        seconds, size = 0.0, 0
        while self._groups and room:
            group = self._groups[0]
            if batch:
                last = batch[-1]
                if group.is_alone or last.is_alone or group.code is not last.code:
                    break
                size += len(group.function) * (group.function is not last.function)
                size += len(group.definitions) * (group.definitions is not last.definitions)
                size += total_size(set(group.values) - values)
            each = self._estimate(group)
            in_time = max(0, int((target_seconds(batch[0] if batch else group) - seconds) / each))
            sizes = list(itertools.accumulate(map(len, group.arguments[: 1 if group.is_alone else min(room, in_time)])))
            if not (count := max(bisect.bisect(sizes, MAX_BYTES - size), 0 if batch else 1)):
                break
            self._groups.popleft()
            if not group.receiver.start():
                self._waiting -= len(group.arguments)
                continue
            if count < len(group.arguments):
                self._groups.appendleft(group.part(count))
            batch.append(group := group.part(0, count))
            group.was_sent = True
            values.update(group.values)
            self._waiting -= count
            room, seconds, size = room - count, seconds + count * each, size + sum(map(len, group.arguments))
        return batch
