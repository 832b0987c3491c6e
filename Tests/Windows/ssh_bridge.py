"""Lends the ssh of Linux to a Python under wine, whose pipes cannot reach a program of Linux.

With `serve` it runs on Linux, and starts ssh for each connection. Otherwise it is the `ssh.exe` that connects to that.
"""

import contextlib
import json
import os
import socket
import socketserver
import subprocess
import sys
import threading
from pathlib import Path

ADDRESS = "127.0.0.1", 2022


class Handler(socketserver.StreamRequestHandler):
    rbufsize = 0

    def handle(self):
        report, *words = json.loads(self.rfile.readline())
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        pipe = subprocess.PIPE
        with subprocess.Popen(["ssh", *words], bufsize=0, stdin=pipe, stdout=pipe, stderr=pipe) as ssh:
            threading.Thread(target=self.feed, args=[ssh.stdin], daemon=True).start()
            try:
                while data := ssh.stdout.read(1 << 16):
                    self.connection.sendall(data)
            except OSError:
                ssh.kill()
            Path(report).write_text(json.dumps([ssh.stderr.read().decode(), ssh.wait()]))

    def feed(self, pipe):
        with contextlib.suppress(OSError, ValueError), pipe:
            while data := self.connection.recv(1 << 16):
                pipe.write(data)


def copy_input(connection):
    while data := os.read(0, 1 << 16):
        connection.sendall(data)
    connection.shutdown(socket.SHUT_WR)


def pass_on():
    import msvcrt

    for descriptor in (0, 1):
        msvcrt.setmode(descriptor, os.O_BINARY)
    report = f"/tmp/ssh-{os.urandom(8).hex()}"
    connection = socket.create_connection(ADDRESS)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.sendall(json.dumps([report, *sys.argv[1:]]).encode() + b"\n")
    threading.Thread(target=copy_input, args=[connection], daemon=True).start()
    while data := connection.recv(1 << 16):
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()
    errors, code = json.loads(Path(f"Z:{report}").read_text())
    os.write(2, errors.encode())
    os._exit(code)


if sys.argv[1:] == ["serve"]:
    socketserver.ThreadingTCPServer(ADDRESS, Handler).serve_forever()
else:
    pass_on()
