"""A TCP relay on loopback that makes a node seem far away."""

import contextlib
import queue
import socket
import threading
import time


class Relay:
    def __init__(self, port):
        self.port, self.round_trip, self.sent = port, 0.0, 0
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            near, far = self.listener.accept()[0], socket.create_connection(("127.0.0.1", self.port))
            # The kernel has answered TCP's handshake at once, so the first bytes wait for that round trip too.
            opens = time.monotonic() + self.round_trip
            for source, target in ((near, far), (far, near)):
                target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                pending = queue.SimpleQueue()
                threading.Thread(target=self.read, args=(source, pending, opens, source is near), daemon=True).start()
                threading.Thread(target=self.write, args=(target, pending), daemon=True).start()

    def read(self, source, pending, opens, is_client):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 20):
                self.sent += len(data) if is_client else 0
                pending.put((max(opens, time.monotonic()) + self.round_trip / 2, data))
        pending.put((0, b""))

    @staticmethod
    def write(target, pending):
        with contextlib.suppress(OSError):
            for due, data in iter(pending.get, (0, b"")):
                time.sleep(max(0, due - time.monotonic()))
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)
