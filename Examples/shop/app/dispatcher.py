"""Turns new orders into queue jobs while this pod leads.

An order is removed after its job is stored. A handover between the two can double a job, which is harmless, and cannot lose one.
"""

import json
import logging
import socket
import urllib.request

from common import Handler, database, serve, stopping

ELECTOR = "http://127.0.0.1:4040/v1"
QUEUE_AMBASSADOR = ("127.0.0.1", 11300)
PRIORITY, TIME_TO_RUN = 1024, 60
POLL_SECONDS, TIMEOUT_SECONDS = 0.5, 10


def leads() -> bool:
    try:
        with urllib.request.urlopen(ELECTOR, timeout=TIMEOUT_SECONDS) as response:
            return bool(json.load(response)["leader"])
    except OSError:
        # The elector is starting, or in doubt.
        return False


def put(queue: str, job: str) -> None:
    """Speaks the beanstalkd protocol."""
    with socket.create_connection(QUEUE_AMBASSADOR, TIMEOUT_SECONDS) as connection, connection.makefile() as answers:
        connection.sendall(f"use {queue}\r\nput {PRIORITY} 0 {TIME_TO_RUN} {len(job)}\r\n{job}\r\n".encode())
        answers.readline()
        if not (answer := answers.readline()).startswith("INSERTED"):
            raise OSError(f"the queue {queue} answered {answer!r}")


def dispatch() -> None:
    for number, queue in database.hgetall("undispatched").items():
        if stopping.is_set() or not leads():
            return
        put(queue, number)
        database.hdel("undispatched", number)


class Status(Handler):
    def do_GET(self) -> None:
        self.answer(200, leader=leads())


serve(Status)
while not stopping.wait(POLL_SECONDS):
    try:
        if leads():
            dispatch()
    except OSError as error:
        logging.warning("cannot dispatch, and will try again: %s", error)
