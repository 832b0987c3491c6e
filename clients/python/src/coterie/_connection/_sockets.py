"""Sockets within this process. They are the only streams that every system can wait for."""

from __future__ import annotations

import contextlib
import socket
import time

_BUFFER_BYTES = 256 << 10
_PAIR_SECONDS = 10.0


def pair() -> tuple[socket.socket, socket.socket]:
    """Two connected sockets that no other process can reach."""
    if hasattr(socket, "AF_UNIX"):
        return socket.socketpair()
    # Before Python 3.10.15 and 3.11.10, `socketpair` on Windows accepts whoever connects first.
    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as cleanup:
        listener.settimeout(_PAIR_SECONDS)
        ours = cleanup.enter_context(socket.create_connection(listener.getsockname(), _PAIR_SECONDS))
        deadline = time.monotonic() + _PAIR_SECONDS
        while time.monotonic() < deadline:
            theirs, peer = listener.accept()
            if peer == ours.getsockname():
                for each in (ours, cleanup.enter_context(theirs)):
                    each.settimeout(None)
                    each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    each.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER_BYTES)
                    each.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
                cleanup.pop_all()
                return ours, theirs
            theirs.close()
        raise OSError("other programs keep connecting to a private port on loopback")


def end(connection: socket.socket) -> None:
    """Closes the connection, also if a forked child has a copy of it."""
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
    connection.close()
