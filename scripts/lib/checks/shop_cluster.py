"""Three hosts with the shop's images, and the shop's manifests as a check changes them."""

import contextlib
import http.client
import json
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self

from cluster import REPOSITORY, Cluster, Failure

EXAMPLE = REPOSITORY / "Examples/shop"
WEB_PORT, DISPATCHER_PORT = 30080, 30081
REQUEST_SECONDS, ROLLOUT_SECONDS = 30, 180

#: A line of results. Its key `holds` says whether they are as required.
Figures = dict[str, Any]


class Shop(Cluster):
    """Within the `with` block, this thread is on the hosts' bridge: it reaches their node ports, and pods reach it."""

    def __init__(self, programs: Path, images: str) -> None:
        super().__init__(programs, hosts=True)
        self.images = images
        self.manifest = "---\n".join(path.read_text() for path in sorted(EXAMPLE.glob("*.yaml")))

    def __enter__(self) -> Self:
        super().__enter__()
        with self.cleanup as cleanup:
            self.enter_bridge()
            self.coterie("image", "import", self.images)
            self.await_level()
            self.cleanup = cleanup.pop_all()
        return self

    def coterie(self, *words: str, stdin: str = "") -> str:
        try:
            return self.client().run(*words, "--timeout", f"{ROLLOUT_SECONDS}s", stdin=stdin, seconds=2 * ROLLOUT_SECONDS)
        except Failure as error:
            raise Failure(f"{error}\n{self.client().attempt('status').stdout}{self.client().attempt('get', 'pods').stdout}") from None

    def change(self, *changes: tuple[str, str]) -> None:
        for old, new in changes:
            if old not in self.manifest:
                raise Failure(f"the shop's manifests have no {old}")
            self.manifest = self.manifest.replace(old, new)

    def apply(self, *changes: tuple[str, str]) -> None:
        """Returns when all rollouts are over."""
        self.change(*changes)
        self.coterie("apply", "--wait", "-f", "-", stdin=self.manifest)

    def keep_only(self, *names: str) -> None:
        """Removes the other objects from the manifests."""
        documents = self.manifest.split("---\n")
        self.manifest = "---\n".join(text for text in documents if any(f"\nmetadata: {{name: {name}}}\n" in text for name in names))

    def restart(self, *workloads: str) -> None:
        """Replaces their pods whole."""
        for verb in ("restart", "status"):
            for workload in workloads:
                self.coterie("rollout", verb, workload)

    def redis(self, server: str, *command: str) -> Any:
        return json.loads(self.client().run("exec", f"{server}-0", "--", "redis-cli", "-e", "--json", *command))


def request(address: str, port: int, path: str, body: Any = None) -> Any:
    """One request on a new connection, without a retry. Returns the answer's document, which for 404 is no error."""
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=REQUEST_SECONDS)) as connection:
        try:
            connection.request("PUT" if body else "GET", path, json.dumps(body) if body else None)
            response = connection.getresponse()
            if response.status not in (http.client.OK, http.client.NOT_FOUND):
                raise OSError(f"status {response.status}")
            return json.load(response)
        except http.client.HTTPException as error:
            raise OSError(repr(error)) from None


@contextlib.contextmanager
def in_background(*tasks: Callable[[threading.Event], None]) -> Iterator[None]:
    """Runs each task in a thread. Its event is set at the end of the block, which then raises what the task has raised."""
    stop = threading.Event()
    with ThreadPoolExecutor(len(tasks)) as pool:
        futures = [pool.submit(task, stop) for task in tasks]
        try:
            yield
        finally:
            stop.set()
    for future in futures:
        future.result()
