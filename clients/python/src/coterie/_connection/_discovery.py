"""Finds a cluster's URLs and token: in arguments, in the environment, where `coterie up` and `coterie login` stored them, or in a pod."""

from __future__ import annotations

import contextlib
import ipaddress
import json
import os
import socket
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from .._errors import CoterieError
from ._pod_console import POD_SOCKET, is_pod
from ._ssh_address import SSHAddress, is_ssh

_DEFAULT_PORT = 7631


@dataclass(frozen=True)
class Hosts:
    """A cluster of `up --hosts`, for which this user has the owner's login."""

    name: str
    #: The directory of its ssh relay. A host of the cluster has none, but has the cluster's own `coterie` program.
    relay: Path | None = None
    program: Path | None = None

    @property
    def hint(self) -> str:
        return f"{'where you started the cluster, ' if self.program else ''}run: coterie up --detach --name {self.name}"


@dataclass(frozen=True)
class Endpoint:
    urls: tuple[str, ...]
    #: Empty for `ssh://` addresses, whose hosts have the owner's login, and for a pod's socket.
    token: str = field(repr=False)
    #: Where the URLs and the token come from, for error messages.
    origin: str
    ca: Path | None = None
    #: Only the cluster's nodes can sign with its own authority, so their names need no check, which would fail behind NAT.
    is_cluster_ca: bool = False
    hosts: Hosts | None = None
    #: Whether the caller has passed the token, which is then never renewed.
    is_token_given: bool = False
    #: Whether it is a saved login, whose key the environment may replace. As for the command line, a cluster of `coterie up` is not.
    is_login: bool = False


def find(target: str | Sequence[str] | None, token: str | None, ca: str | os.PathLike[str] | None) -> Endpoint:
    url, name = os.environ.get("COTERIE_URL"), os.environ.get("COTERIE_CLUSTER")
    if target is None:
        if url and name:
            raise CoterieError("conflict", "both COTERIE_URL and COTERIE_CLUSTER are set", "unset one of them")
        if not (url or name) and (pod := _pod(token)):
            return pod
        if not (url or name) and os.environ.get("COTERIE_ADDRESS"):
            raise CoterieError("badInput", "COTERIE_ADDRESS names nodes, but not their HTTP ports", "set COTERIE_URL, or unset it")
        target = url or name or None
    if target is None or isinstance(target, str) and "://" not in target and not url == target:
        endpoint = _saved(target)
        # The login's own key is still renewed if a variable names it.
        if endpoint.is_login and not token and (given := _token_from_environment()) and given.strip() != endpoint.token.strip():
            token = given
    else:
        urls = tuple(part.strip().rstrip("/") for part in (target.split(",") if isinstance(target, str) else target))
        if any(url.lower().startswith("ssh:") for url in urls):
            hosts = [SSHAddress.of(url).destination for url in urls]
            token = token or _token_from_environment()
            endpoint = Endpoint(urls, "", f"the cluster on {', '.join(hosts)}", is_cluster_ca=True)
        elif not urls or not all(map(is_safe_url, urls)):
            remedy = "use https://HOST:PORT, or http:// on loopback, or ssh://HOST"
            raise CoterieError("badInput", f"cannot send a token to {', '.join(urls)!r}", remedy)
        elif given := token or _token_from_environment():
            endpoint = Endpoint(urls, given, "the given URL")
        else:
            raise CoterieError("notAllowed", "a URL needs a token", "pass token=, or set COTERIE_TOKEN or COTERIE_KEY_FILE")
        ca = ca or os.environ.get("COTERIE_CA_FILE")
    if ca:
        endpoint = replace(endpoint, ca=Path(ca), is_cluster_ca=False)
    endpoint = replace(endpoint, is_token_given=bool(token))
    if not token and is_ssh(endpoint.urls[0]):
        return endpoint
    token = (token or endpoint.token).strip()
    if not token or not all("!" <= character <= "~" for character in token):
        raise CoterieError("badInput", f"the token for {endpoint.origin} is not valid", "it is the text of a credential file")
    return replace(endpoint, token=token)


def _pod(token: str | None) -> Endpoint | None:
    """The socket of the pod in which this process runs, if `coterie` would use it too."""
    address: str = os.environ.get("COTERIE_ADDRESS", "")
    if not address and os.path.exists(POD_SOCKET):
        with contextlib.suppress(CoterieError):
            _saved(None)
            return None
        address = f"unix:{POD_SOCKET}"
    if not is_pod(address):
        return None
    if token:
        raise CoterieError("badInput", "a pod has the permissions of its manifest, and takes no token", "give a URL with the token")
    return Endpoint((address,), "", "this pod's cluster")


def is_safe_url(url: str) -> bool:
    """Whether a token that is sent there stays private."""
    try:
        parts = urlsplit(url)
        if parts.port == 0 or not parts.hostname:
            return False
        return (
            parts.scheme == "https"
            or parts.scheme == "http"
            and (parts.hostname == "localhost" or ipaddress.ip_address(parts.hostname).is_loopback)
        )
    except ValueError:
        return False


def host_of(address: str) -> str:
    """The host of `HOST`, `HOST:PORT` or `[IPV6]:PORT`."""
    return address if address.endswith("]") or ":" not in address else address.rpartition(":")[0]


def _token_from_environment() -> str | None:
    if token := os.environ.get("COTERIE_TOKEN"):
        return token
    if path := os.environ.get("COTERIE_KEY_FILE"):
        return _read(Path(path)) or "\n"  # An empty file is an invalid token, and not a missing one.
    return None


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError as error:
        raise CoterieError("badInput", f"cannot read {path}: {error.strerror}") from None


def _read_json(path: Path, *lists: str) -> dict[str, Any]:
    """Reads a JSON object, which must have a list under each of these keys."""
    try:
        document = json.loads(_read(path))
    except ValueError:
        document = None
    if not isinstance(document, dict) or not all(isinstance(document.get(key), list) for key in lists):
        raise CoterieError("failed", f"{path} is damaged", "remove it, and start the cluster or log in again")
    return document


def _saved(name: str | None) -> Endpoint:
    state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local/state") / "coterie"
    records = _read_json(state / "clusters.json", "clusters")["clusters"] if (state / "clusters.json").exists() else []
    running = {record["name"]: Path(record["data"]) for record in records if any(map(_runs, Path(record["data"]).glob("node*")))}
    chosen = name or (_read(state / "current").partition("\n")[0] if (state / "current").exists() else "")
    if chosen in running:
        return _local(chosen, running[chosen])
    if chosen and (state / "logins" / f"{chosen}.json").exists():
        return _login(chosen, state / "logins")
    if not any(name in (None, record["name"]) and Path(record["data"]).exists() for record in records) and (hosted := _hosted(name)):
        return hosted
    others = sorted({*running, *(path.stem for path in (state / "logins").glob("*.json"))})
    if others and (name or not running):
        problem = f"no cluster {name} runs here or has a login" if name else "no cluster runs here"
        choice = f"run: coterie use {others[0] if len(others) == 1 else 'NAME'}"
        remedy = f"give such a name, or give none and {choice}" if name else choice
        raise CoterieError("noCluster", problem, f"your other clusters: {', '.join(others)}; {remedy}")
    if name:
        remedy = "see: coterie clusters; or give an https:// URL, or ssh://HOST"
        raise CoterieError("noCluster", f"no cluster {name} runs here or has a login", remedy)
    if not running and Path("/etc/coterie/agent.yaml").exists():
        raise CoterieError("noCluster", "this user has no login to this host's cluster", "run: sudo coterie token login | coterie login -")
    if not running:
        raise CoterieError("noCluster", "no cluster runs here", "run coterie up or coterie login, or give a URL and a token, or ssh://HOST")
    return _local(*running.popitem())


def _hosted(name: str | None) -> Endpoint | None:
    """The owner's login that this host's node of a cluster of `up --hosts` keeps."""
    if not hasattr(os, "geteuid"):
        return None  # No node runs on Windows.
    parent = Path(f"/var/tmp/coterie-{os.geteuid()}")
    if not parent.is_dir() or parent.lstat().st_uid != os.geteuid():
        return None
    found = {key.parts[-3]: key.parent for key in sorted(parent.glob("*/data/login.key")) if name in (None, key.parts[-3])}
    if len(found) > 1:
        raise CoterieError("noCluster", f"this host has nodes of several clusters: {', '.join(found)}", "set COTERIE_CLUSTER")
    if not found:
        return None
    cluster, data = found.popitem()
    return replace(_login("login", data), origin=f"this host's node of {cluster}", hosts=Hosts(cluster, program=data.parent / "coterie"))


def _runs(node: Path) -> bool:
    try:
        return b"agent" in Path(f"/proc/{int((node / 'lock').read_text().split()[0])}/cmdline").read_bytes().split(b"\0")
    except (OSError, ValueError, IndexError):
        return False


def _local(name: str, data: Path) -> Endpoint:
    document = _read_json(data / "cluster.json", "ports")
    if document.get("http") is False:
        raise CoterieError("noCluster", f"the cluster {name} serves no HTTP", "remove `http: false` from its configuration")
    nodes = {data / f"node{number}": ports[1] for number, ports in enumerate(document["ports"]) if _runs(data / f"node{number}")}
    # A node that runs has the newest key.
    key = next(iter(nodes), data / "node0") / "keys/cluster.key"
    return Endpoint(tuple(f"http://127.0.0.1:{port}" for port in nodes.values()), _read(key), f"the cluster {name} of coterie up")


def _login(name: str, directory: Path) -> Endpoint:
    document = _read_json(directory / f"{name}.json", "given", "addresses")
    consoles = document.get("consoles") or [f"{host_of(address)}:{_DEFAULT_PORT}" for address in document["addresses"]]
    given = [f"{host_of(address)}:{console.rpartition(':')[2]}" for address in document["given"] for console in consoles]
    # Consoles on loopback serve plain HTTP.
    is_local = all(is_safe_url(f"http://{place}") for place in given + consoles)
    ca = None if is_local else directory / f"{name}.crt"
    if ca and not ca.exists():
        raise CoterieError("notAllowed", f"the login {name} has no certificate authority", "log in again with a current coterie")
    urls = tuple(dict.fromkeys(f"{'http' if is_local else 'https'}://{place}" for place in given + consoles))
    hosts = Hosts(name, directory / f"{name}@{socket.gethostname()}") if (directory.parent / "hosts" / f"{name}.json").exists() else None
    return Endpoint(urls, _read(directory / f"{name}.key"), f"the login {name}", ca, is_cluster_ca=True, hosts=hosts, is_login=True)
