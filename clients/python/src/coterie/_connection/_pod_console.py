"""Reaches the HTTP API from a pod, through a `coterie-console` that runs in the pod as a child of this process.

The console is a client of the pod's socket, so it has the pod's permissions, needs no token, and outlives the node's agent.
`Entrance` in the console describes how it gets its connections.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import socket
import subprocess
import threading

from .._errors import CoterieError

POD_SOCKET: str = "/run/coterie/pod.sock"
_START_SECONDS: float = 30.0
_EXIT_SECONDS: float = 0.5


def is_pod(url: str) -> bool:
    return url.startswith("unix:") and url.endswith("/pod.sock") and "," not in url


class _Console:
    """It ends when this process and its forked children, which share it, have closed `entrance`."""

    def __init__(self, directory: str) -> None:
        program: str = f"{directory}/bin/coterie-console"
        if not os.access(program, os.X_OK):
            remedy: str = "install coterie-console beside the agent's coterie; after an upgrade from 0.7.0, replace the pod"
            raise CoterieError("failed", f"this pod has no {program}", remedy)
        self.entrance: socket.socket
        self.entrance, theirs = socket.socketpair()
        self.entrance.settimeout(_START_SECONDS)
        try:
            with theirs:
                # The directory's own path may be too long for a socket.
                words: list[str] = [program, "--pod", "--address", "unix:/proc/self/cwd/pod.sock"]
                self._process: subprocess.Popen[bytes] = subprocess.Popen(
                    words, stdin=theirs.fileno(), stdout=subprocess.DEVNULL, cwd=directory
                )
            if not self.entrance.recv(1):
                raise OSError(f"it ended with {self._process.wait()}")
        except OSError as error:
            self.entrance.close()
            remedy = "in an image, it needs coterie-console-static beside the agent's coterie"
            raise CoterieError("failed", f"cannot start {program}: {error}", remedy) from None

    def close(self) -> None:
        self.entrance.close()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(_EXIT_SECONDS)


_consoles: dict[str, _Console] = {}
_lock: threading.Lock = threading.Lock()


def connect_in_pod(url: str) -> socket.socket:
    """If the console has been killed, this raises `OSError`, and the next call starts another."""
    with _lock:
        if url not in _consoles:
            _consoles[url] = _Console(os.path.dirname(url.removeprefix("unix:")))
        ours, theirs = socket.socketpair()
        with theirs:
            try:
                socket.send_fds(_consoles[url].entrance, [b"\0"], [theirs.fileno()])
            except OSError as error:
                ours.close()
                if isinstance(error, ConnectionError):
                    _consoles.pop(url).close()
                raise
        return ours


@atexit.register
def _close_all() -> None:
    """A console that outlasted its program by a moment would count as a background process that a shard has left."""
    while _consoles:
        _consoles.popitem()[1].close()


def _renew_lock() -> None:
    global _lock
    _lock = threading.Lock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_renew_lock)
