"""Distributed locks."""

from __future__ import annotations

import secrets
import socket
from typing import Any

from ._connection._lease import Lease, now
from ._connection._transport import Transport, milliseconds, segment, waits
from ._errors import CoterieError, LeaseLost


class Lock:
    """A distributed lock, which is the election of the same name. It is not reentrant, and each thread needs its own `Lock`."""

    def __init__(self, transport: Transport, name: str, ttl: float, timeout: float | None) -> None:
        self.name = name
        #: The fencing token, which is higher for each new holder.
        self.token = 0
        self._transport, self._path = transport, f"/v1/locks/{segment(name)}"
        self._ttl, self._timeout = ttl, timeout
        self._lease: Lease | None = None

    def __enter__(self) -> Lock:
        if not self.acquire(self._timeout):
            raise TimeoutError(f"the lock {self.name} is still held after {self._timeout} s")
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if self._lease and self._lease.is_inherited:
            return
        try:
            self.release()
        except CoterieError:
            if kind is None:
                raise

    @property
    def is_held(self) -> bool:
        """Ask before each piece of work: a lock that cannot be renewed in time passes to somebody else."""
        return self._lease is not None and self._lease.is_held

    def acquire(self, timeout: float | None = None) -> bool:
        """False if another still holds the lock after `timeout` seconds. A thread renews it until `release`."""
        if self._lease is not None:
            raise RuntimeError(f"the lock {self.name} has been acquired already")
        body = {"holder": f"{socket.gethostname()[:32]}-{secrets.token_hex(8)}", "ttlMilliseconds": milliseconds(self._ttl)}
        for seconds in waits(timeout):
            if granted := self._post("acquire", body | {"waitMilliseconds": milliseconds(seconds)}, wait=seconds):
                # The lease may have begun at any moment of the wait, so it is renewed at once to have a known start.
                token, sent = granted["token"], now()
                if self._post("renew", {"token": token}) is not None:
                    self._hold(token, sent)
                    return True
        return False

    def _hold(self, token: int, sent: float) -> None:
        self.token = token
        self._lease = Lease(lambda timeout: self._post("renew", {"token": token}, timeout=timeout) is not None, self._ttl, sent)

    def release(self) -> None:
        """Raises `LeaseLost` if the lock had passed on before."""
        if self._lease is None:
            raise RuntimeError(f"the lock {self.name} has not been acquired")
        self._lease.end()
        self._lease = None
        if self._post("release", {"token": self.token}, once=True) is None:
            raise LeaseLost("conflict", f"the lock {self.name} was lost before it was released")

    def _post(self, action: str, body: dict[str, Any], *, once: bool = False, wait: float = 0, timeout: float | None = None) -> Any:
        """Returns the answer, or None if this holder does not have the lock."""
        try:
            return self._transport.call("POST", f"{self._path}/{action}", body, once=once, wait=wait, timeout=timeout)
        except CoterieError as error:
            if error.code != "conflict":
                raise
            return None
