"""One root and one leaf of a standing service, as plain processes on loopback. They need no cluster."""

import contextlib
import http.client
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cluster import TIMEOUT, Client, until


@dataclass(frozen=True)
class Service:
    port: int
    #: The leaf's standard error.
    log: Path

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)

    def ask(self, request: str, query: str = "") -> tuple[int, str]:
        """The status and the body of the answer."""
        with contextlib.closing(self.connect()) as connection:
            connection.request("POST", f"/{query}", request.encode())
            response = connection.getresponse()
            return response.status, response.read().decode()


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def standing_service(client: Client, command: str, *leaf_flags: str, shards: int = 1) -> Iterator[Service]:
    """The block begins when the root listens. Its first requests may fail, until it has reached the leaf."""
    root, leaf, ready = free_ports(3)
    layout = ["--shards", str(shards), "--leaves", "1"]
    client.environment |= {"COTERIE_POD": "leaf-0"}
    with client.running(f"leaf{leaf}", "service-leaf", *layout, "--listen", f"127.0.0.1:{leaf}", "--ready", f"127.0.0.1:{ready}",
                        "--leaf", command, *leaf_flags):
        until("the leaf is ready", lambda: listens(ready))
        with client.running(f"root{root}", "service-root", *layout, "--listen", f"127.0.0.1:{root}", "--leaf-address", f"127.0.0.1:{leaf}"):
            until("the root listens", lambda: listens(root))
            yield Service(root, client.directory / f"leaf{leaf}.log")
