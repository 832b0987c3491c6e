"""A tunnel like `kubectl port-forward`: it accepts data at once, and passes that of all connections on slowly, through one queue."""

import contextlib
import queue
import socket
import threading
import time


class Tunnel:
    def __init__(self, host, port, bytes_per_second, source=""):
        self._target, self._source, self.bytes_per_second = (host, port), (source, 0), bytes_per_second
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        #: The bytes that clients have sent, those that have reached the node, and the most that have waited.
        self.accepted = self.delivered = self.most_waiting = 0
        #: All connections break once this much has been delivered.
        self.breaks_at = float("inf")
        self._queue, self._sockets, self._passed, self._lock = queue.Queue(), [], 0, threading.Lock()

    def __enter__(self):
        self._start(self._accept)
        self._start(self._deliver)
        return self

    def __exit__(self, *_):
        self._queue.put(None)
        _end(self._listener, *self._sockets)

    def _start(self, function, *arguments):
        threading.Thread(target=function, args=arguments, daemon=True).start()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, node = self._listener.accept()[0], socket.create_connection(self._target, source_address=self._source)
                for each in (client, node):
                    each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._sockets += client, node
                self._start(self._take, client, node)
                self._start(self._answer, client, node)

    def _take(self, client, node):
        """What a client has left waiting is dropped, so an upload that it has given up counts as not delivered."""
        with contextlib.suppress(OSError):
            while data := client.recv(16 << 10):
                with self._lock:
                    self.accepted += len(data)
                    self.most_waiting = max(self.most_waiting, self.accepted - self._passed)
                self._queue.put((node, data))
        _end(node)

    def _answer(self, client, node):
        with contextlib.suppress(OSError):
            while data := node.recv(64 << 10):
                client.sendall(data)
        _end(client)

    def _deliver(self):
        while item := self._queue.get():
            node, data = item
            self._passed += len(data)
            with contextlib.suppress(OSError):
                node.sendall(data)
                self.delivered += len(data)
                time.sleep(len(data) / self.bytes_per_second)
            if self.delivered >= self.breaks_at:
                self.breaks_at = float("inf")
                _end(*self._sockets)


def _end(*sockets):
    for each in sockets:
        with contextlib.suppress(OSError), each:
            each.shutdown(socket.SHUT_RDWR)
