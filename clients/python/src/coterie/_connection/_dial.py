"""Opens a stream to a node: directly, or for a cluster of `up --hosts` through the ssh relay of the `coterie` program."""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import os
import selectors
import socket
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult

from ._ssh import SSH
from ._watch import STEP_SECONDS, Watch, in_background

_SEGMENT_BYTES = 1024
CONNECT_SECONDS = 3.0


def dial(ssh: SSH | None, url: SplitResult, timeout: float, watch: Watch) -> socket.socket:
    """Connects through a running relay, or else directly, or else through a new relay."""
    relay = ssh.hosts.relay if ssh else None
    if relay and (connection := _ask(relay, url.netloc, timeout, watch)):
        return connection
    try:
        connection = _connect(url.hostname, url.port or (443 if url.scheme == "https" else 80), min(timeout, CONNECT_SECONDS), watch)
    except OSError:
        if ssh and relay:
            ssh.start_relay(watch)
            if connection := _ask(relay, url.netloc, timeout, watch):
                return connection
        raise
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def _addresses(host: str | None, port: int, watch: Watch) -> list[Any]:
    with contextlib.suppress(socket.gaierror):
        return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    return watch.result(in_background(lambda: socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)))


def _await_connection(connection: socket.socket) -> None:
    with selectors.DefaultSelector() as selector:
        selector.register(connection, selectors.EVENT_WRITE)
        if not selector.select(STEP_SECONDS):
            raise TimeoutError
    if code := connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(code, os.strerror(code))


def _connect(host: str | None, port: int, timeout: float, watch: Watch) -> socket.socket:
    """Connects with small TCP segments, because some VPNs drop large packets without telling the sender."""
    failure = OSError(f"{host} has no address")
    for family, kind, protocol, _, address in _addresses(host, port, watch):
        try:
            with contextlib.ExitStack() as cleanup:
                connection = cleanup.enter_context(socket.socket(family, kind, protocol))
                if not ipaddress.ip_address(address[0]).is_loopback:
                    with contextlib.suppress(OSError, AttributeError):  # Not every system has the option.
                        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, _SEGMENT_BYTES)
                connection.setblocking(False)
                with contextlib.suppress(BlockingIOError):
                    connection.connect(address)
                watch.call(connection, timeout, _await_connection, connection)
                connection.settimeout(STEP_SECONDS)
                cleanup.pop_all()
                return connection
        except OSError as error:
            failure = failure if isinstance(failure, ConnectionRefusedError) else error
    raise failure


def _ask(relay: Path, place: str, timeout: float, watch: Watch) -> socket.socket | None:
    """Asks the relay in this directory for a stream to `HOST:PORT`. Returns None if no relay runs."""
    with contextlib.suppress(FileNotFoundError), contextlib.ExitStack() as cleanup, socket.socket(socket.AF_UNIX) as connection:
        cleanup.callback(os.close, directory := os.open(relay, os.O_RDONLY))
        connection.settimeout(STEP_SECONDS)
        if connection.connect_ex(f"/proc/self/fd/{directory}/socket") == 0:  # The real path may be too long for a socket.
            connection.sendall(f"{place}\n".encode())
            if code := (watch.call(connection, timeout, connection.recv, 1) or [errno.ECONNRESET])[0]:
                raise OSError(f"{os.strerror(code)}, through ssh")  # Without the number, because a host has answered.
            return connection.dup()
    return None
