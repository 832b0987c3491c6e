"""A TCP relay on loopback that makes a node seem far away."""

import contextlib
import queue
import socket
import threading
import time

#: Bytes, and when they are due.
Pending = queue.SimpleQueue[tuple[float, bytes]]


class Relay:
    def __init__(self, node: str) -> None:
        host, port = node.split(":")
        self.node, self.round_trip, self.sent = (host, int(port)), 0.0, 0
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            near, far = self.listener.accept()[0], socket.create_connection(self.node)
            # The kernel has answered TCP's handshake at once, so the first bytes wait for that round trip too.
            opens = time.monotonic() + self.round_trip
            for source, target in ((near, far), (far, near)):
                target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                pending = Pending()
                threading.Thread(target=self.read, args=(source, pending, opens, source is near), daemon=True).start()
                threading.Thread(target=self.write, args=(target, pending), daemon=True).start()

    def read(self, source: socket.socket, pending: Pending, opens: float, is_client: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 20):
                self.sent += len(data) if is_client else 0
                pending.put((max(opens, time.monotonic()) + self.round_trip / 2, data))
        pending.put((0, b""))

    @staticmethod
    def write(target: socket.socket, pending: Pending) -> None:
        with contextlib.suppress(OSError):
            for due, data in iter(pending.get, (0, b"")):
                time.sleep(max(0, due - time.monotonic()))
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)
