"""Uploads and downloads through a proxy that breaks them."""

import base64
import contextlib
import gzip
import hashlib
import http.client
import http.server
import io
import logging
import os
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from clusters import TIMEOUT, LocalCluster

import coterie


def new_data() -> bytes:
    """Lines that the cluster does not have yet."""
    return base64.encodebytes(os.urandom(1_500_000))


@dataclass
class Proxy:
    """By the end of a request's path, what to do instead of passing its answer on, once for each item."""

    faults: dict[str, list[Callable[[bytes], bytes]]] = field(default_factory=dict)
    uploads: list[tuple[str, bytes]] = field(default_factory=list)
    received: int = 0


def answer(body: bytes, *headers: str, status: int = 200) -> bytes:
    return "\r\n".join([f"HTTP/1.1 {status} X", "Connection: close", *headers, "", ""]).encode() + body


def whole(body: bytes, *headers: str, status: int = 200) -> bytes:
    return answer(body, f"Content-Length: {len(body)}", *headers, status=status)


@pytest.fixture
def proxy() -> Proxy:
    return Proxy()


@pytest.fixture
def proxied(proxy: Proxy, cluster: coterie.Cluster) -> Iterator[coterie.Cluster]:
    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self) -> None:
            body, name = self.rfile.read(int(self.headers["Content-Length"] or 0)), self.path.partition("?")[0].rpartition("/")[2]
            proxy.received += len(body)
            if name == "input":
                proxy.uploads.append((self.headers["Content-Digest"], body))
            if len(body) < int(self.headers["Content-Length"] or 0):
                return
            status, data = 200, b'{"members": []}'
            if name != "members" and not (name == "input" and proxy.faults.get(name)):
                with contextlib.closing(http.client.HTTPConnection(cluster.url.removeprefix("http://"), timeout=TIMEOUT)) as node:
                    node.request(self.command, self.path, body, {key: value for key, value in self.headers.items() if key != "Host"})
                    response = node.getresponse()
                    status, data = response.status, response.read()
            self.wfile.write(proxy.faults[name].pop(0)(data) if proxy.faults.get(name) else whole(data, status=status))

        do_GET = do_PUT = do_POST = do_DELETE = forward

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            with coterie.connect(f"http://127.0.0.1:{server.server_port}", token=cluster._transport._endpoint.token) as connection:
                yield connection
        finally:
            server.shutdown()


@pytest.mark.parametrize("kind", ["bytes", "path", "file", "pipe", "iterator", "text"])
def test_a_repeated_upload_is_the_same(kind: str, proxy: Proxy, proxied: coterie.Cluster, tmp_path: Path) -> None:
    data = new_data()
    (tmp_path / "path").write_bytes(data)
    file = io.BytesIO(b"skipped" + data)
    file.seek(7)
    if kind == "pipe":
        os.mkfifo(tmp_path / "pipe")
        threading.Thread(target=(tmp_path / "pipe").write_bytes, args=[data], daemon=True).start()
    inputs: dict[str, Any] = {"bytes": data, "file": file, "iterator": iter(data.splitlines(True)), "text": io.StringIO(data.decode())}
    proxy.faults["input"] = [lambda _: b""]
    job = proxied.submit("md5sum", input=inputs.get(kind, tmp_path / kind))
    assert job.result(TIMEOUT).split()[0] == hashlib.md5(data).hexdigest()
    digest = f"sha-256=:{base64.b64encode(hashlib.sha256(data).digest()).decode()}:"
    assert [(header, body == data) for header, body in proxy.uploads] == [(digest, True)] * 2


@pytest.mark.parametrize("changed", [slice(None, None, -1), slice(-1)], ids=["other", "shorter"])
def test_a_file_that_changes_is_refused(
    changed: slice, proxy: Proxy, proxied: coterie.Cluster, local: LocalCluster, tmp_path: Path
) -> None:
    def change(_: bytes) -> bytes:
        (tmp_path / "input").write_bytes(data[changed])
        return b""

    data = new_data()
    (tmp_path / "input").write_bytes(data)
    proxy.faults["input"] = [change]
    with pytest.raises(coterie.CoterieError, match="input changed while it was sent"):
        proxied.submit("cat", input=tmp_path / "input", name="changing")
    assert "changing" not in local.run("gather", "list")


@pytest.mark.parametrize("kind", ["input", "gzip", "shard_files", "workdir"])
def test_what_the_cluster_has_is_not_sent_again(
    kind: str, proxy: Proxy, proxied: coterie.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = new_data()
    monkeypatch.chdir(tmp_path)
    Path("data").write_bytes(gzip.compress(data, 1) if kind == "gzip" else data)
    options: dict[str, Any] = {"shard_files": ["data"], "workdir": "."}
    given = {kind: options[kind]} if kind in options else {"input": Path("data"), "shards": 1, "decompress": True}
    sent = []
    for time in (1_000, 1_000_000_000):
        os.utime("data", (time, time))
        proxy.received = 0
        job = proxied.submit("md5sum < data; stat -c %Y data" if kind in options else "md5sum", **given)
        assert job.result(TIMEOUT).split() == [hashlib.md5(data).hexdigest(), "-", *[str(time)] * (kind in options)]
        sent.append(proxy.received / Path("data").stat().st_size)
    assert sent[0] >= 1 and sent[1] < 0.01


def test_a_piece_that_is_gone_is_sent_after_all(proxy: Proxy, proxied: coterie.Cluster) -> None:
    data = new_data()
    proxy.faults["known"] = [lambda body: whole(body.replace(b"false", b"true"))]
    assert proxied.submit("md5sum", input=data).result(TIMEOUT).split()[0] == hashlib.md5(data).hexdigest()
    assert [len(body) > 1_000 for _, body in proxy.uploads] == [False, True]


def test_a_piece_that_is_gone_does_not_cost_the_others(proxy: Proxy, proxied: coterie.Cluster) -> None:
    kept = new_data()
    proxied.submit("md5sum", input=kept, shards=1, keep=60).result(TIMEOUT)
    data = kept[: 1 << 20] + new_data()[:10_000]
    proxy.received = 0
    proxy.faults["known"] = [lambda body: whole(body.replace(b"false", b"true"))]
    assert proxied.submit("md5sum", input=data, shards=1).result(TIMEOUT).split()[0] == hashlib.md5(data).hexdigest()
    assert not proxy.faults["known"] and proxy.received < 50_000


def test_a_cut_download_is_repeated_or_raises(proxy: Proxy, proxied: coterie.Cluster, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    job = proxied.submit("cat", input="a\nb\nc\n", lines=1, keep=60)
    cuts: list[Callable[[bytes], bytes]] = [
        lambda body: whole(body)[:-2],
        lambda body: answer(b"2\r\n%b\r\n" % body[:2], "Transfer-Encoding: chunked"),
    ]
    proxy.faults["output"] = [*cuts, lambda body: whole(body, "Coterie-Warning: one, two", "Coterie-Warning: 3%25 caf%C3%A9")]
    with pytest.warns(coterie.JobWarning) as caught:
        assert job.result(TIMEOUT) == "a\nb\nc\n"
    assert [(str(warning.message), warning.filename) for warning in caught] == [
        (f"job {job.id}: {text}", __file__) for text in ("one, two", "3% café")
    ]
    proxy.faults["output"] = [lambda body: answer(body[:2])]
    with pytest.raises(coterie.CoterieError, match="may be cut"):
        job.result(TIMEOUT)
    proxy.faults["results"] = [
        *cuts,
        lambda body: whole(body[: body.index(b'{"shard":2') + 9]),
        lambda body: whole(body[: body.index(b'{"end"') - 4]),
    ]
    assert [result.text for result in job.results()] == ["a\n", "b\n", "c\n"]
    proxy.faults["results"] = [lambda body: whole(body[body.index(b'{"shard":1') - 4 :])]
    with pytest.raises(coterie.CoterieError, match="1 results of job .* are lost"):
        list(job.results())
    assert not caplog.records
