"""Sends requests to whichever node answers. Every request is safe to repeat, by its nature or by its idempotency key."""

from __future__ import annotations

import contextlib
import copy
import gzip
import json
import math
import os
import secrets
import ssl
import textwrap
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from email.message import Message
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

from .._errors import CoterieError, log
from ._discovery import Endpoint, host_of, is_safe_url
from ._http import Connections, Response, is_compressible, is_remote
from ._pod_console import is_pod
from ._release import is_supported, require_supported
from ._ssh import SSH
from ._ssh_address import is_ssh
from ._tunnel import tunnel
from ._upload import Body
from ._wait_limit import GRACE_SECONDS, Failures, GaveUp, Unreached, WaitLimit
from ._watch import Watch

T = TypeVar("T")

#: A node that is silent for this long, beyond the time that a request asks it to wait, is given up for the next one.
_SILENCE_SECONDS = 10.0
#: Twice the interval of a stream's heartbeats.
LEAST_SILENCE_SECONDS = 4.0
_DEFAULT_TIMEOUT = 30.0
#: How long a node may still refuse a login that has been renewed.
_RENEWAL_LAG_SECONDS = 5.0
_STORED_BYTES_PER_SECOND = 5e6
_MEMBERS_SECONDS = 60.0
#: With this header a client asks for compressed answers.
_ACCEPTS = "Coterie-Accept-Encoding"
_COMPRESSED_BYTES = 16 << 10
#: All requests of a connection together say at most this often why they wait.
_REMINDER_SECONDS = 30.0
_QUIET_SECONDS = 5.0
_RETRIED_CODES = {"noCluster", "noLeader", "unavailable", "busy", "deadline", "outcomeUnknown"}


def segment(name: str) -> str:
    """A name as one segment of a path."""
    if name in ("", ".", ".."):
        raise ValueError(f"{name!r} is not a valid name")
    return quote(name, safe="")


def milliseconds(seconds: float) -> int:
    return max(0, round(seconds * 1000))


def waits(timeout: float | None, longest: float = 20.0) -> Iterator[float]:
    """Splits a wait into those of single requests, so that a frozen node is noticed."""
    deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
    while True:
        yield min(longest, max(0.0, deadline - time.monotonic()))
        if time.monotonic() >= deadline:
            return


def error_from(document: Any) -> CoterieError:
    return CoterieError(document["error"]["code"], document["error"]["message"], document["error"].get("hint"))


class _Session:
    """What belongs to one process: a forked child must use neither its parent's connections nor its idempotency keys."""

    def __init__(self, tls: ssl.SSLContext, endpoint: Endpoint) -> None:
        self.process = os.getpid()
        self.ssh = SSH(endpoint.hosts) if endpoint.hosts else None
        self.connections = Connections(tls, self.ssh, has_given_ca=endpoint.ca is not None)
        self.lock = threading.Lock()
        self._idle_keys: list[tuple[str, int]] = []

    @contextlib.contextmanager
    def key(self) -> Iterator[str]:
        """An idempotency key for one request. Numbered keys let the cluster forget answers, so a series serves one at a time."""
        try:
            client, count = self._idle_keys.pop()
        except IndexError:
            client, count = secrets.token_hex(12), 1
        yield f"{client}/{count}"
        # The series is not reused after an error, because that request may still arrive.
        self._idle_keys.append((client, count + 1))


def _tls(endpoint: Endpoint) -> ssl.SSLContext:
    if not any(url.startswith("https:") or is_ssh(url) and endpoint.ca for url in endpoint.urls):
        # Trusts nobody, and saves loading the system's certificates.
        return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context = ssl.create_default_context(cafile=endpoint.ca)
    except OSError as error:
        raise CoterieError("badInput", f"cannot load the certificate authority {endpoint.ca}: {error}") from None
    context.check_hostname = not endpoint.is_cluster_ca
    return context


@dataclass
class _Shared:
    """What a transport and its variants know of the cluster. Times are monotonic."""

    url: str
    urls: list[str]
    session: _Session
    #: Known only behind `ssh://` addresses.
    cluster_id: str | None = None
    members_due: float = 0.0
    reminder_due: float = 0.0
    answered_at: float = -math.inf
    is_offline: bool = False
    #: When the last outage of the network ended.
    online_since: float = -math.inf
    is_closed: bool = False


class _TokenRefused(Exception):
    """Its argument is the node's error."""


class Transport:
    """Sends requests, and repeats them at other nodes after a failure. Safe across threads and forks."""

    def __init__(self, endpoint: Endpoint, timeout: float | None) -> None:
        """A `timeout` also limits the wait for a lost network."""
        self.timeout, self._is_timeout_given = _DEFAULT_TIMEOUT if timeout is None else timeout, timeout is not None
        self.first_url, self._endpoint, self._tls = endpoint.urls[0], endpoint, _tls(endpoint)
        self._shared = _Shared(self.first_url, list(endpoint.urls), _Session(self._tls, endpoint))
        self.wait_limit = WaitLimit()
        self._recover: Callable[[float], bool] | None = None
        #: Last requests, which `close` makes first.
        self.before_close: set[Callable[[], None]] = set()

    def variant(self, wait_limit: WaitLimit, recover: Callable[[float], bool] | None = None) -> Transport:
        """The same connections with another wait limit.

        After a conflict, `recover` gets the time at which the call began, and returns whether to repeat it.
        """
        other = copy.copy(self)
        other.wait_limit, other._recover = wait_limit, recover
        return other

    def patient(self, timeout: float | None = None, grace: float = GRACE_SECONDS) -> Transport:
        """The variant for work under way, which waits for a lost network. After `timeout` it raises `GaveUp`."""
        return self.variant(WaitLimit(True, math.inf if timeout is None else time.monotonic() + timeout, grace, self.wait_limit))

    @property
    def url(self) -> str:
        """The node that gets the next request."""
        return self._shared.url

    @property
    def is_offline(self) -> bool:
        """Whether a request has found the network lost, and none has been answered since."""
        return self._shared.is_offline

    @property
    def _session(self) -> _Session:
        if self._shared.session.process != os.getpid():
            self._shared.session.connections.close()  # Only this process's copies of the sockets.
            self._shared.session = _Session(self._tls, self._endpoint)
        return self._shared.session

    def close(self) -> None:
        for finish in list(self.before_close):
            finish()
        self._shared.is_closed = True
        self._session.connections.close()

    def connect(self) -> None:
        """Makes the first request, and refuses a node that is too old."""
        if is_pod(self.url):
            # A pod has only its own node, which may be restarting, and need not be allowed to list the members.
            self._shared.members_due = math.inf
            self.call("GET", "/v1/version")
            return
        # The list does not say which member has answered. An old one in it may be off, or refused by the others.
        if not all(map(is_supported, self._learn_members())):
            version = self.call("GET", "/v1/version", timeout=0)
            require_supported(self.url, version)

    def _learn_members(self) -> list[dict[str, Any]]:
        """Returns the members, and adds the live ones to the nodes to fail over to. It asks each known node at most once."""
        self._shared.members_due = time.monotonic() + _MEMBERS_SECONDS
        members: list[dict[str, Any]] = self.call("GET", "/v1/members", timeout=0)["members"]
        if is_ssh(self.url):
            self._shared.members_due = math.inf  # Only the user knows the names of other hosts for ssh.
            return members
        scheme = self.url.partition(":")[0]
        found = [
            f"{scheme}://{host_of(member['address'])}:{member['httpPort']}"
            for member in members
            if member.get("httpPort") and member["state"] == "alive" and is_supported(member)
        ]
        self._shared.urls = list(dict.fromkeys([*self._endpoint.urls, self.url, *filter(is_safe_url, found)]))
        return members

    def call(
        self,
        method: str,
        path: str,
        body: Mapping[str, object] | bytes | Body = b"",
        *,
        query: Mapping[str, str | int] | None = None,
        once: bool = False,
        wait: float = 0,
        timeout: float | None = None,
    ) -> Any:
        """The JSON answer. `once` adds an idempotency key, and `wait` is how long the node may hold the request."""
        content = json.dumps(body).encode() if isinstance(body, Mapping) else body

        def parse(response: Response) -> Iterator[Any]:
            try:
                yield json.loads(response.body())
            except ValueError:
                raise CoterieError("failed", f"{response.url}{path} did not answer with JSON", "is it a Coterie node?") from None

        while True:
            began = time.monotonic()
            try:
                with self._session.key() if once else contextlib.nullcontext() as key:
                    headers = {"Idempotency-Key": key} if key else {}
                    (answer,) = self._exchange(method, path, lambda: query, content, headers, parse, wait, timeout)
                return answer
            except CoterieError as error:
                if not (error.code == "conflict" and self._recover and self._recover(began)):
                    raise

    def download(self, path: str) -> tuple[bytes, Message]:
        """The whole body and its headers. A body that was cut is requested again."""

        def parse(response: Response) -> Iterator[tuple[bytes, Message]]:
            if not any(name in response.headers for name in ("Content-Length", "Transfer-Encoding", "Content-Encoding")):
                raise CoterieError("failed", f"{response.url}{path} sent no length, so it may be cut", "let the proxy use HTTP/1.1")
            yield response.body(), response.headers

        (answer,) = self._exchange("GET", path, lambda: None, b"", {}, parse, 0, None)
        return answer

    def stream(
        self, path: str, query: Callable[[], Mapping[str, str | int]], parse: Callable[[Iterator[bytes]], Iterator[T]]
    ) -> Iterator[T]:
        """What `parse` makes of the body. After a failure it starts again, with a new `query` that says where to resume."""
        return self._exchange("GET", path, query, b"", {}, lambda response: parse(response.chunks()), 0, None)

    def _exchange(
        self,
        method: str,
        path: str,
        query: Callable[[], Mapping[str, str | int] | None],
        content: bytes | Body,
        headers: dict[str, str],
        parse: Callable[[Response], Iterator[T]],
        wait: float,
        timeout: float | None,
    ) -> Iterator[T]:
        shared, progressed_at = self._shared, time.monotonic()
        if progressed_at > shared.members_due and not shared.is_offline:
            with contextlib.suppress(CoterieError):  # The request itself reports an outage.
                self._learn_members()
                progressed_at = time.monotonic()
        is_work, limit = self.wait_limit.waits_offline and timeout is None, self.timeout if timeout is None else timeout
        given = max(self.timeout, LEAST_SILENCE_SECONDS) if self._is_timeout_given else math.inf
        silence = min(_SILENCE_SECONDS, given if is_work else timeout or math.inf) + wait
        waits_offline = is_work and not self._is_timeout_given
        failures, pause, renewed_at = Failures(limit, waits_offline), 0.02, math.inf

        def is_overdue() -> bool:
            """Whether the timeout of `connect` is over. After the first failure another node gets a chance, however short that is."""
            return time.monotonic() > max(progressed_at + given, failures.since + GRACE_SECONDS if failures.by_url else 0)

        def check(watch: Watch) -> None:
            self.wait_limit.check(max(progressed_at, watch.received_at) if watch.is_connected else progressed_at)
            if not watch.is_connected and is_overdue():
                raise Unreached("noCluster", f"{url}: no connection within timeout={self.timeout} s")

        while True:
            if shared.is_closed:
                raise RuntimeError("the connection to the cluster has been closed")
            url, session, watch, began = shared.url, self._session, Watch(check), time.monotonic()
            try:
                try:
                    with self._attempt(url, method, path, query(), content, headers, silence, watch) as response:
                        for item in parse(response):
                            shared.answered_at = max(shared.answered_at, watch.received_at)
                            yield item
                            progressed_at, renewed_at = time.monotonic(), math.inf
                            if failures.by_url:
                                failures, pause = Failures(limit, waits_offline), 0.02
                            if session.process != os.getpid():
                                break  # A forked child resumes on a connection of its own.
                        else:
                            return
                except _TokenRefused as refused:
                    renewed_at = self._renew(url, refused.args[0], renewed_at, watch)
                continue
            except GaveUp:
                if time.monotonic() - max(began, shared.answered_at) > GRACE_SECONDS / 2 and watch.received_at < began:
                    self._leave(url)  # Otherwise a caller with short timeouts would never get past a frozen node.
                raise
            except CoterieError as error:
                if error.code not in _RETRIED_CODES:
                    raise
                if not failures.by_url:
                    # A node has served the request until now, unless it was never reached or has left waiting work in silence.
                    was_served = watch.sent_at > began and not (is_work and isinstance(error, Unreached))
                    progressed_at = time.monotonic() if was_served else max(progressed_at, watch.received_at, watch.sent_at)
                others_are_served = shared.answered_at > max(began, watch.received_at, watch.sent_at) + GRACE_SECONDS
                failures.add(url, error, shared.urls, others_are_served, time.monotonic())
                if isinstance(error, Unreached):
                    session.connections.close_idle()  # This machine may have another address now.
            self._leave(url)
            if failures.is_final or failures.has_tried_all and is_overdue():
                raise self._outage(failures)
            self._report(failures, limit, began)
            if failures.has_tried_all:
                self.wait_limit.sleep(pause, progressed_at)
                pause = min(2 * pause, 2 if failures.is_offline else 0.5)

    @contextlib.contextmanager
    def _attempt(
        self,
        url: str,
        method: str,
        path: str,
        query: Mapping[str, str | int] | None,
        content: bytes | Body,
        headers: dict[str, str],
        silence: float,
        watch: Watch,
    ) -> Iterator[Response]:
        """Sends the request to one node, and raises unless that accepts it."""
        shared, headers = self._shared, headers | {"Authorization": f"Bearer {self._token(url, watch)}"}
        size, headers = (len(content), headers) if isinstance(content, bytes) else (content.size, headers | content.headers)
        silence += size / _STORED_BYTES_PER_SECOND
        target = f"{path}?{urlencode(query)}" if query else path
        body, encodings = _encoded(content, url, path)
        with self._session.connections.request(url, method, target, headers | encodings, body, silence, watch) as response:
            if response.status != 401:  # The renewal may still wait for the network.
                shared.answered_at = time.monotonic()
                if shared.is_offline:
                    shared.online_since, shared.is_offline = shared.answered_at, False
            try:
                if not 200 <= response.status < 300:
                    raise _error_of(response, f"{method} {url}{target}")
                yield response
            except CoterieError as error:
                # 403 is for a valid token that lacks a right.
                if error.code == "notAllowed" and (response.status != 403 or " expired at " in error.message):
                    raise _TokenRefused(error) from None
                raise

    def _token(self, url: str, watch: Watch) -> str:
        if not is_ssh(url):
            return self._endpoint.token
        login = tunnel(url).login(watch)
        self._shared.cluster_id = self._shared.cluster_id or login.cluster_id
        if login.cluster_id != self._shared.cluster_id:
            remedy = "name hosts of one cluster, and connect again if it was replaced"
            raise CoterieError("noCluster", f"{url} leads to another cluster than this connection has used", remedy)
        return self._endpoint.token or login.token

    def _renew(self, url: str, refusal: CoterieError, renewed_at: float, watch: Watch) -> float:
        """Returns when the login was renewed for this request, which is to be repeated. `renewed_at` is infinite at its first refusal."""
        ssh = tunnel(url) if is_ssh(url) else self._session.ssh
        if not ssh or self._endpoint.is_token_given:
            raise refusal from None
        if renewed_at == math.inf:
            ssh.renew(refusal, watch)
            return time.monotonic()
        if time.monotonic() - renewed_at > _RENEWAL_LAG_SECONDS:
            raise CoterieError("notAllowed", refusal.message, ssh.hint) from None
        self.wait_limit.sleep(0.2, renewed_at)
        return renewed_at

    def _leave(self, url: str) -> None:
        """Moves on to the next node, unless another thread has."""
        if self.url == url:
            urls = self._shared.urls
            self._shared.url = urls[(urls.index(url) + 1) % len(urls)] if url in urls else urls[0]

    def _report(self, failures: Failures, limit: float, began: float) -> None:
        """`began` is the start of the attempt that has failed. One from an outage that is over says nothing about the network now."""
        shared, now = self._shared, time.monotonic()
        if failures.is_offline:
            with self._session.lock:
                if is_new := not shared.is_offline and began >= shared.online_since:
                    shared.is_offline = True
            if is_new:
                log.warning("coterie: waiting up to an hour for the network: %s", textwrap.shorten(self._outage(failures).message, 200))
        elif failures.lacks_leader:
            if now - failures.since >= _QUIET_SECONDS and now >= shared.reminder_due:
                shared.reminder_due = now + _REMINDER_SECONDS
                log.warning("coterie: waiting up to an hour for the cluster: %s", self._outage(failures))
        elif failures.spent is not None and _QUIET_SECONDS <= failures.spent < limit and now >= shared.reminder_due:
            shared.reminder_due = now + _REMINDER_SECONDS
            log.warning("coterie: waiting up to %.0f s more for the cluster: %s", limit - failures.spent, self._outage(failures))

    def _outage(self, failures: Failures) -> CoterieError:
        errors, hosts = list(failures.by_url.values()), self._endpoint.hosts
        for error in errors:
            if error.code != "noCluster" and not failures.is_offline:
                return error
        reasons = "; ".join(dict.fromkeys(error.message for error in errors[:5]))
        hint = next((error.hint for error in errors if error.hint), hosts.hint if hosts else None)
        if "mismatch" in reasons:
            hint = "use an address of the node, or add this name to its certificate with agent --http-name"
        elif "has expired" in reasons or "not yet valid" in reasons:
            hint = "check the clocks of this machine and the node"
        elif "CERTIFICATE_VERIFY_FAILED" in reasons:
            ca = self._endpoint.ca
            hint = f"{ca} is not the authority of this cluster" if ca else "pass the cluster's certificate authority as ca="
        return CoterieError("noCluster", f"no node of {self._endpoint.origin} answers: {reasons}", hint)


def _encoded(content: bytes | Body, url: str, path: str) -> tuple[bytes | Iterator[bytes], dict[str, str]]:
    """The body for this node, and the headers about compression."""
    headers = {_ACCEPTS: "gzip"} if is_remote(url) else {}
    if not isinstance(content, bytes):
        return content.chunks(), headers
    if is_remote(url) and path.endswith(("/shards", "/direct")) and len(content) >= _COMPRESSED_BYTES and is_compressible(content):
        return gzip.compress(content, 1, mtime=0), headers | {"Content-Encoding": "gzip"}
    return content, headers


def _error_of(response: Response, request: str) -> CoterieError:
    body = response.body()
    try:
        return error_from(json.loads(body))
    except (ValueError, KeyError, TypeError):
        text = body.decode("utf-8", "replace")[:200].strip()
        if response.status in (401, 403):
            return CoterieError("notAllowed", f"{request}: {text}")
        code = "unavailable" if response.status in (502, 503, 504) else "failed"
        return CoterieError(code, f"{request} got status {response.status}: {text}", "is it a Coterie node?")
