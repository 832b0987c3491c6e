"""Reaches the nodes of `up --hosts` through the ssh relay of the `coterie` program, if their ports cannot be reached directly."""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import os
import shutil
import socket
import subprocess
import sysconfig
from pathlib import Path
from urllib.parse import SplitResult

_SEGMENT_BYTES = 1024


def dial(relay: Path | None, url: SplitResult, timeout: float) -> socket.socket:
    """Connects through a running relay, or else directly, or else through a new relay."""
    if relay and (connection := _ask(relay, url.netloc, timeout)):
        return connection
    try:
        connection = _connect(url.hostname, url.port or (443 if url.scheme == "https" else 80), timeout)
    except OSError:
        if relay:
            _start(relay)
            if connection := _ask(relay, url.netloc, timeout):
                return connection
        raise
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def _connect(host: str | None, port: int, timeout: float) -> socket.socket:
    """Connects with small TCP segments, because some VPNs drop large packets without telling the sender."""
    failure = OSError(f"{host} has no address")
    for family, kind, protocol, _, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM):
        try:
            with contextlib.ExitStack() as cleanup:
                connection = cleanup.enter_context(socket.socket(family, kind, protocol))
                if not ipaddress.ip_address(address[0]).is_loopback:
                    with contextlib.suppress(OSError, AttributeError):  # Not every system has the option.
                        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, _SEGMENT_BYTES)
                connection.settimeout(timeout)
                connection.connect(address)
                cleanup.pop_all()
                return connection
        except OSError as error:
            failure = error
    raise failure


def _ask(relay: Path, place: str, timeout: float) -> socket.socket | None:
    """Asks the relay in this directory for a stream to `HOST:PORT`. Returns None if no relay runs."""
    with contextlib.suppress(FileNotFoundError), contextlib.ExitStack() as cleanup, socket.socket(socket.AF_UNIX) as connection:
        cleanup.callback(os.close, directory := os.open(relay, os.O_RDONLY))
        connection.settimeout(timeout)
        if connection.connect_ex(f"/proc/self/fd/{directory}/socket") == 0:  # The real path may be too long for a socket.
            connection.sendall(f"{place}\n".encode())
            if code := (connection.recv(1) or [errno.ECONNRESET])[0]:
                raise OSError(code, f"{os.strerror(code)}, through ssh")
            return connection.dup()
    return None


def _start(relay: Path) -> None:
    """Starts the relay, unless other nodes can be reached directly. The time limit allows for ssh's prompts."""
    if not (program := shutil.which("coterie", path=os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()]))):
        raise OSError("cannot connect, and cannot try ssh because the program coterie is not on the PATH")
    words = [program, "ssh-relay", relay.name.rpartition("@")[0]]
    if (done := subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=600, check=False)).returncode:
        raise OSError(done.stderr.strip().removeprefix("coterie: "))
