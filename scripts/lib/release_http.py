"""The HTTP API's part of the public surface: what /openapi.json declares, and what the routes that need a token answer."""

import contextlib
import http.client
import io
import json
import tarfile
from collections.abc import Iterator
from typing import Any

from cluster import TIMEOUT

MANIFEST = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "over-http"}}


def send(port: int, request: str, body: bytes | None = None, token: str = "") -> tuple[int, str, bytes]:
    method, path = request.split()
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
        connection.request(method, path, body, {"Authorization": f"Bearer {token}"} if token else {})
        response = connection.getresponse()
        return response.status, response.headers.get_content_type(), response.read()


def fields(schema: Any, path: str) -> Iterator[str]:
    for name, member in schema.get("properties", {}).items():
        yield f"{path}.{name}"
        yield from fields(member.get("items", member), f"{path}.{name}")


def declared(port: int) -> Iterator[str]:
    """Every operation with its parameters and the fields of its request."""
    for path, methods in json.loads(send(port, "GET /openapi.json")[2])["paths"].items():
        for method, operation in methods.items():
            name = f"{method.upper()} {path}"
            yield f"operation {name}"
            yield from (f"parameter {name} {parameter['name']}" for parameter in operation.get("parameters", []))
            for content in operation.get("requestBody", {}).get("content", {}).values():
                yield from fields(content.get("schema", {}), f"field {name} ")


def stream_heads(stream: bytes) -> Iterator[Any]:
    rest = io.BytesIO(stream)
    while prefix := rest.read(4):
        if length := int.from_bytes(prefix, "big"):
            head = json.loads(rest.read(length))
            rest.read(sum(head.get(part, 0) for part in ("stderrBytes", "outputBytes", "filesBytes")))
            yield head


def answered(port: int, token: str) -> list[tuple[str, str, list[Any]]]:
    """Uses each route. Returns the request, its status and content type, and the JSON documents of its answer."""
    found: list[tuple[str, str, list[Any]]] = []

    def call(request: str, body: Any = None) -> Any:
        encoded = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        status, kind, answer = send(port, request, encoded, token)
        documents = [json.loads(answer)] if kind == "application/json" else []
        if "/results" in request:
            documents = list(stream_heads(answer))
        found.append((request, f"{status} {kind}", documents))
        return documents[0] if documents else None

    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        tar.addfile(tarfile.TarInfo("empty"))
    call("POST /v1/gathers", {"name": "whole", "leaf": "cat", "open": True})
    call("PUT /v1/gathers/whole/files", archive.getvalue())
    call("POST /v1/gathers/whole/keepalive")
    call("PUT /v1/gathers/whole/input?records=csv", b"id\n1\n2\n")
    for part in ("wait", "output", "results", "shards/0/output", "shards/0/stderr", "shards/0/files", "shards/9/output"):
        call(f"GET /v1/gathers/whole/{part}")
    call("POST /v1/gathers/whole/acknowledge", {"position": 2, "run": 1})
    call("POST /v1/gathers/whole/retry")
    call("DELETE /v1/gathers/whole")
    call("POST /v1/gathers", {"name": "parts", "leaf": "cat", "open": True})
    call("POST /v1/gathers/parts/shards?first=0", b"\0\0\0\1a")
    call("POST /v1/gathers/parts/shards?first=5", b"\0\0\0\1a")
    call("POST /v1/gathers/parts/cancel")
    call("DELETE /v1/gathers/parts")
    call("PUT /v1/gathers/halfway/retry-files", archive.getvalue())
    for part in ("stderr", "shards/setup/failed-output"):
        call(f"GET /v1/gathers/unprepared/{part}")
    call("POST /v1/gathers", {"name": "source", "leaf": "cat", "open": True})
    call("POST /v1/gathers", {"name": "consumer", "leaf": "cat", "fromJob": "source", "fileFrom": ["reused"]})
    call("DELETE /v1/gathers/reused")
    call("POST /v1/gathers/source/cancel")
    call("GET /v1/gathers/consumer/wait")
    for part in ("wait", "timings"):
        call(f"GET /v1/gathers/joined/{part}")
    call("POST /v1/queues/over-http/jobs", {"jobs": [{"body": "x"}]})
    job = call("POST /v1/queues/over-http/reserve")["jobs"][0]
    call("POST /v1/reservations", {"jobs": [{"id": job["id"], "lease": job["lease"]}]})
    lock = call("POST /v1/locks/over-http/acquire", {"holder": "one"})
    for action in ("renew", "release"):
        call(f"POST /v1/locks/over-http/{action}", {"token": lock["token"]})
    for request in ("POST /v1/apply", "POST /v1/delete", "POST /v1/apply?dryRun=0"):
        call(request, MANIFEST)
    call("DELETE /v1/objects/ConfigMap/over-http")
    return found
