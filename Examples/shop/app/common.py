"""What the shop's programs share."""

import json
import logging
import os
import signal
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import redis  # type: ignore[import-not-found]

PORT = 8000
RETRIES, RETRY_SECONDS = 50, 0.2

logging.basicConfig(stream=sys.stdout, level=logging.INFO, format="%(asctime)s %(message)s")

#: The ambassador on localhost. A switchover or an update of the ambassador can fail a command, and all of the shop's commands may be repeated.
database = redis.Redis(decode_responses=True, retry=redis.retry.Retry(redis.backoff.ConstantBackoff(RETRY_SECONDS), RETRIES),
                       retry_on_error=[ConnectionError, redis.ConnectionError, redis.ResponseError])

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())


class Handler(BaseHTTPRequestHandler):
    def answer(self, status: int, **fields: Any) -> None:
        document = {**fields, "pod": os.environ["HOSTNAME"], "version": os.environ["VERSION"]}
        body = (json.dumps(document) + "\n").encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        """There is no access log."""


def serve(handler: type[Handler]) -> None:
    """Serves in the background. Nothing waits for open requests at the exit, because the pod has left its Services before SIGTERM."""
    threading.Thread(target=ThreadingHTTPServer(("", PORT), handler).serve_forever, daemon=True).start()
