"""The way to a cluster at an `ssh://` address: the owner's login, and streams to a console. A lost tunnel is made again when needed."""

from __future__ import annotations

import atexit
import concurrent.futures
import contextlib
import os
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, field

from .._errors import CoterieError
from . import _ssh_host
from ._multiplexer import BROKEN_LINK, FOREIGN_PORT, Multiplexer
from ._ssh import RENEWED_SECONDS
from ._ssh_address import SSHAddress
from ._ssh_host import Login
from ._ssh_login import ANSWER_SECONDS, Session
from ._wait_limit import Unreached
from ._watch import STEP_SECONDS, Watch, in_background

#: For this long, a failed login also stands for later ones. Hosts lock out users whose authentication is refused repeatedly.
_FAILED_SECONDS = 2.0
_REFUSED_SECONDS = 60.0
#: The pauses after logins in a row that have reached a host, which may count them, as in `LoginLimit.swift`. A host that goes on
#: rejecting them is tried at the start of each cycle, together with the cluster's tunnels.
_REACHED_SECONDS = (2.0, 6.0, 12.0)
_CYCLE_SECONDS = 40
_UNREACHED = ("unavailable", "deadline")
#: The errors of Linux, by number.
_REASONS = {FOREIGN_PORT: "no member has it", BROKEN_LINK: "the tunnel broke", 110: "timed out", 111: "connection refused"}


@dataclass
class _Run:
    """A login, which threads share. It continues if they give up, so that a later request finds it done."""

    stop: threading.Event = field(default_factory=threading.Event)
    error: Future[CoterieError | None] = field(default_factory=Future)
    valid_until: float = float("inf")


class Tunnel:
    """Safe across threads. All connections of a process share it, so that ssh prompts once."""

    def __init__(self, url: str) -> None:
        self._url, self._address = url, SSHAddress.of(url)
        self._lock = threading.Lock()
        self._runs: dict[str, _Run] = {}
        self._reached = 0
        self._session: Session | None = None
        self._link: tuple[Multiplexer, Login] | None = None

    @property
    def hint(self) -> str:
        return _ssh_host.restart_hint(self._address)

    def login(self, watch: Watch) -> Login:
        return self._current(watch)[1]

    def open(self, watch: Watch) -> tuple[socket.socket, str, Login]:
        """A stream to a console, its address, and the login for it."""
        streams, login = self._current(watch)
        for console in login.consoles:
            connection, opened = streams.open(console)
            with contextlib.ExitStack() as cleanup:
                cleanup.enter_context(connection)
                if not (code := watch.result(opened, ANSWER_SECONDS)):
                    connection.settimeout(STEP_SECONDS)
                    cleanup.pop_all()
                    return connection, console, login
            if code != FOREIGN_PORT:
                break
        problem = f"{self._url}: no stream to the console {console}: {_REASONS.get(code, f'error {code} on the host')}"
        raise (Unreached if code == BROKEN_LINK else CoterieError)("noCluster", problem)

    def renew(self, refusal: CoterieError, watch: Watch) -> None:
        """Makes the login's key valid again."""
        if error := self._outcome(self._renew, RENEWED_SECONDS, watch):
            problem = f"{refusal.message}; the login cannot be renewed: {error.message}"
            raise CoterieError("notAllowed", problem, error.hint or self.hint) from None

    def close(self) -> None:
        for run in list(self._runs.values()):
            run.stop.set()
        concurrent.futures.wait([run.error for run in list(self._runs.values())], 5)
        if self._session:
            self._session.close()

    def _current(self, watch: Watch) -> tuple[Multiplexer, Login]:
        if (not self._link or self._link[0].has_ended) and (error := self._outcome(self._connect, 0, watch)):
            raise CoterieError("noCluster", error.message, error.hint)
        assert self._link
        return self._link

    def _connect(self, stop: threading.Event) -> None:
        if self._link and not self._link[0].has_ended:
            return
        session, login = _ssh_host.start_relay(self._address, stop)
        try:
            self._session, self._link = session, (Multiplexer(session.connection, session.unread, session.close), login)
        except (OSError, RuntimeError) as error:
            session.close()
            raise CoterieError("failed", f"cannot start the tunnel to {self._url}: {error}") from None

    def _renew(self, stop: threading.Event) -> None:
        login = _ssh_host.renew(self._address, stop)
        if self._link and self._link[1].cluster_id == login.cluster_id:
            self._link = self._link[0], login

    def _pause(self, error: CoterieError) -> float:
        """Keeps a program that waits for its cluster within a rate limit such as `ufw limit`."""
        if error.code in ("notAllowed", "interrupted"):
            return _REFUSED_SECONDS if error.code == "notAllowed" else 0
        is_rejected = "Connection refused" in error.message
        if error.code in _UNREACHED and not is_rejected and self._reached < len(_REACHED_SECONDS):
            return _FAILED_SECONDS
        self._reached = min(self._reached + 1, len(_REACHED_SECONDS))
        if is_rejected and self._reached == len(_REACHED_SECONDS):
            return _CYCLE_SECONDS - time.time() % _CYCLE_SECONDS
        return _REACHED_SECONDS[self._reached - 1]

    def _outcome(self, action: Callable[[threading.Event], None], valid_seconds: float, watch: Watch) -> CoterieError | None:
        def attempt(run: _Run) -> CoterieError | None:
            failure, seconds = None, 0.0
            try:
                action(run.stop)
                seconds, self._reached = valid_seconds, 0
            except CoterieError as error:
                failure, seconds = error, self._pause(error)
            finally:
                run.valid_until = time.monotonic() + seconds
            return failure

        with self._lock:
            run = self._runs.get(action.__name__)
            if not run or time.monotonic() >= run.valid_until:
                new = run = self._runs[action.__name__] = _Run()
                run.error = in_background(lambda: attempt(new))
        try:
            error = watch.result(run.error)
        except KeyboardInterrupt:
            if not run.error.done():
                run.stop.set()  # ssh ignores Ctrl-C, and may be showing a prompt.
            raise
        if error and error.code in _UNREACHED:
            raise Unreached("noCluster", error.message, error.hint)
        return error


#: By process, because a forked child has neither the threads nor the ssh processes of its parent.
_tunnels: dict[tuple[int, str], Tunnel] = {}


def tunnel(url: str) -> Tunnel:
    key = os.getpid(), url
    return _tunnels.get(key) or _tunnels.setdefault(key, Tunnel(url))


@atexit.register
def _close_all() -> None:
    """It is registered at the import, so it runs after the exit handlers that still send requests."""
    for (process, _), each in list(_tunnels.items()):
        if process == os.getpid():
            each.close()
