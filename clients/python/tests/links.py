"""A link to one node that can be slow or lost, and a login of `up --hosts` whose `coterie` program is a script."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import threading
import time
from pathlib import Path

from clusters import write


class Link:
    """A proxy on loopback, or in the place of an ssh relay. A connection that it has dropped bytes of stays silent for ever."""

    def __init__(self, url: str, relay: Path | None = None) -> None:
        self._node, self._is_relay = ("127.0.0.1", int(url.rpartition(":")[2])), relay is not None
        self._listener = socket.socket(socket.AF_UNIX if relay else socket.AF_INET)
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
        self._listener.bind(str(relay / "socket") if relay else ("127.0.0.1", 0))
        self._listener.listen()
        self.url = url if relay else f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self.is_lost = False
        #: The link is lost when these bytes are about to pass, in either direction.
        self.trigger: bytes | None = None
        self.bytes_per_second = float("inf")
        self._free_at, self._sockets = [0.0, 0.0], [self._listener]
        self._thread = threading.Thread(target=self._accept, daemon=True)
        self._thread.start()

    def close(self) -> None:
        for each in self._sockets:
            with contextlib.suppress(OSError), each:
                each.shutdown(socket.SHUT_RDWR)
            self._thread.join()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, node = self._listener.accept()[0], socket.create_connection(self._node)
                self._sockets += client, node
                if self._is_relay:
                    client.recv(100)
                    client.sendall(b"\0")
                for args in (client, node, 0), (node, client, 1):
                    threading.Thread(target=self._pump, args=args, daemon=True).start()

    def _pump(self, source: socket.socket, target: socket.socket, direction: int) -> None:
        with contextlib.suppress(OSError):
            while True:
                data = source.recv(16 << 10)
                if (trigger := self.trigger) and trigger in data:
                    self.is_lost, self.trigger = True, None
                if self.is_lost:
                    return
                if not data:
                    return target.shutdown(socket.SHUT_WR)
                self._free_at[direction] = end = max(self._free_at[direction], time.monotonic()) + len(data) / self.bytes_per_second
                time.sleep(max(0, end - time.monotonic()))
                # Hides the members' ports, or the client would go around the link.
                target.sendall(data.replace(b'"httpPort"', b'"httpGone"') if direction else data)


class HostsLogin:
    """The login `lab`, which a process with `environment` finds."""

    def __init__(self, directory: Path, url: str, token: str) -> None:
        self.directory, self.relay = directory, directory / f"coterie/logins/lab@{os.uname().nodename}"
        self.environment = {"XDG_STATE_HOME": str(directory), "XDG_CACHE_HOME": str(directory), "PATH": f"{directory}/bin:{os.defpath}"}
        login = json.dumps({"given": [], "addresses": [], "consoles": [url.removeprefix("http://")]})
        write(directory / "coterie", {"logins/lab.json": login, "logins/lab.key": token, "hosts/lab.json": "{}"})
        write(directory, {"bin/coterie": f'#!/bin/sh\ncd {directory}\necho "$*" >>runs\n. ./script', "script": "", "runs": ""})
        (directory / "bin/coterie").chmod(0o755)
        self.relay.mkdir()

    @property
    def runs(self) -> list[str]:
        return (self.directory / "runs").read_text().splitlines()

    def set_script(self, text: str) -> None:
        write(self.directory, {"next": text})
        (self.directory / "next").replace(self.directory / "script")

    def fail_with(self, code: str) -> None:
        self.set_script(f"echo '{json.dumps({'error': {'code': code, 'message': f'ssh says {code}'}})}'; exit 1")
