"""Decides how long a request is repeated: by what its caller allows, and by how the nodes fail."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable
from dataclasses import dataclass

from .._errors import CoterieError
from ._watch import STEP_SECONDS

#: How long a client with work under way waits for a lost network or leader.
OFFLINE_SECONDS = 3600.0
GRACE_SECONDS = 2.0
#: A node may hold a request until the deadline, and its answer must still arrive.
_MARGIN_SECONDS = 0.5


class Unreached(CoterieError):
    """An address gave no answer at all, not even a refusal."""


class NoHostReached(Unreached):
    """ssh has tried every host, so the other addresses need no attempt."""


class GaveUp(CoterieError):
    """The caller's time is over."""


@dataclass
class WaitLimit:
    """What a caller allows its requests."""

    #: Whether they belong to work under way, which waits for a lost network.
    waits_offline: bool = False
    #: After this monotonic time, a request is given up once it has received nothing for `grace` seconds.
    deadline: float = math.inf
    grace: float = GRACE_SECONDS
    #: The limit of the work that this is a part of.
    outer: WaitLimit | None = None
    _has_given_up: bool = False

    def end(self, at_once: bool) -> None:
        """Moves the deadline to now, from any thread. `at_once` grants no grace."""
        self.deadline = min(self.deadline, time.monotonic())
        self._has_given_up |= at_once

    def check(self, heard_at: float) -> None:
        """Raises if the time of a request is over. Later requests then get no grace of their own."""
        if self.outer:
            self.outer.check(heard_at)
        if self._has_given_up or time.monotonic() > max(self.deadline + _MARGIN_SECONDS, heard_at + self.grace):
            self._has_given_up = True
            raise GaveUp("noCluster", "the cluster has not answered in time")

    def sleep(self, seconds: float, heard_at: float) -> None:
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            time.sleep(min(left, STEP_SECONDS))
            self.check(heard_at)


class Failures:
    """The failures of one request since it last made progress.

    They may last for `timeout` seconds. With `waits_offline`, the time in which no address gives any answer does not count.
    Neither does the time in which the cluster has no leader.
    """

    def __init__(self, timeout: float, waits_offline: bool) -> None:
        self._timeout, self._waits_offline = timeout, waits_offline
        self.by_url: dict[str, CoterieError] = {}
        #: The addresses that have been silent since the last answer of any.
        self._silent: set[str] = set()
        #: When the first failure came, the first that counts towards `timeout`, and the loss of the network.
        self.since = self._counted_since = self._offline_since = math.inf
        self._leaderless_since = math.inf
        self.lacks_leader = False
        self.is_offline = self.has_tried_all = self.is_final = False
        #: The part of `timeout` that is used up. None while the network may be lost.
        self.spent: float | None = None

    def add(self, url: str, failure: CoterieError, urls: Iterable[str], others_are_served: bool, now: float) -> None:
        self.by_url[url], self.since, everywhere = failure, min(self.since, now), set(urls)
        if self._waits_offline and isinstance(failure, NoHostReached):
            self._silent = everywhere
        elif self._waits_offline and isinstance(failure, Unreached) and not others_are_served:
            self._silent.add(url)
        else:
            self._silent = set()
        self.is_offline = self._silent >= everywhere
        self.has_tried_all = self.is_offline or self.by_url.keys() >= everywhere
        self.lacks_leader = self._waits_offline and any(error.code == "noLeader" for error in self.by_url.values())
        if self.is_offline:
            self._counted_since, self._offline_since = math.inf, min(self._offline_since, now)
            self.spent, self.is_final = None, now - self._offline_since >= OFFLINE_SECONDS
        elif self.lacks_leader:
            self._counted_since, self._offline_since, self._leaderless_since = math.inf, math.inf, min(self._leaderless_since, now)
            self.spent, self.is_final = None, now - self._leaderless_since >= OFFLINE_SECONDS
        elif self._silent:
            self.spent, self.is_final = None, False
        else:
            self._counted_since, self._offline_since = min(self._counted_since, now), math.inf
            self.spent = now - self._counted_since
            self.is_final = self.has_tried_all and self.spent >= self._timeout
