"""Talks to the node directory that `coterie up --hosts` has made on a host: reads the owner's login, and starts the node's programs."""

from __future__ import annotations

import contextlib
import json
import re
import shlex
import threading
import time
from dataclasses import dataclass, field
from typing import Any

from .._errors import CoterieError
from ._ssh_address import SSHAddress
from ._ssh_login import Session, log_in

#: Prints the login, and then runs the command that the client sends. Programs run only from a directory of this user.
_SCRIPT = r"""
usual=/var/tmp/coterie-$(id -u); names=; count=0;
mine() { [ -d "$1" ] && [ -O "$1" ] && [ ! -L "$1" ]; };
mine "$usual" && for place in "$usual"/*; do
    [ -f "$place/data/login.key" ] || continue;
    names="$names ${place##*/}";
    [ -z "$name" ] || [ "$name" = "${place##*/}" ] || continue;
    root=$(cd -- "$place" && pwd -P) && mine "$root" && [ -f "$root/made-by-up" ] && found=$root && count=$((count + 1));
done;
say $count $names; [ $count = 1 ] || exit;
for file in data/login.json data/login.key data/login.crt; do say "$(tr '\n' '\t' <"$found/$file")"; done;
say "$(sed -n 's/^http: *//p' "$found/agent.yaml")";
read -r command && export COTERIE_RELAY_CHOOSES=1 && eval "\"\$found/coterie\" $command";
say fails "its program $found/coterie has ended with status $?"
"""
_KEY = re.compile(r"coterie-credential-v1:\w+:(?P<credential>\w+):\w+", re.ASCII)
#: A host admits one session at a time, and the owner's other machines notice an expiry at the same moment.
_BUSY_SECONDS = 120.0
_BUSY_CODES = ("busy", "noLeader", "outcomeUnknown")


@dataclass(frozen=True)
class Login:
    cluster_id: str
    token: str = field(repr=False)
    credential: str
    authority: str = field(repr=False)
    #: The host's own comes first, since it may reach no other.
    consoles: tuple[str, ...]


def restart_hint(address: SSHAddress) -> str:
    return f"where you started the cluster, run: coterie up --detach --name {address.cluster or 'NAME'}"


def _open(address: SSHAddress, stop: threading.Event, cleanup: contextlib.ExitStack) -> tuple[Session, Login]:
    session = log_in(address, f"name={shlex.quote(address.cluster)}; " + " ".join(_SCRIPT.split("\n")), stop)
    cleanup.callback(session.close)
    count, *names = session.line().split(" ")
    if count != "1":
        problem = "several clusters" if count != "0" else f"no cluster {address.cluster}" if address.cluster else "no cluster"
        choice = f"end the address with one of: {', '.join(f'/{name}' for name in names)}"
        remedy = choice if names else "start one on that host, with: coterie up --detach --hosts HOST,…"
        raise CoterieError("noCluster", f"your account on {address.destination} has {problem} of up --hosts", remedy)
    text, key, authority, own = (session.line().replace("\t", "\n").strip() for _ in range(4))
    with contextlib.suppress(ValueError, KeyError, TypeError):
        document = json.loads(text)
        consoles = tuple(dict.fromkeys(filter(None, [own.strip("\"'"), *map(str, document["consoles"])])))
        if (parts := _KEY.fullmatch(key)) and consoles and re.fullmatch(r"[\w-]+", document["id"], re.ASCII):
            return session, Login(document["id"], key, parts["credential"], authority, consoles)
    raise CoterieError("noCluster", f"the login in the node's directory on {address.destination} is damaged", restart_hint(address))


def start_relay(address: SSHAddress, stop: threading.Event) -> tuple[Session, Login]:
    """The session's connection then leads to the multiplexer of `coterie host-relay`. That ends when its host is cut off from most
    voters, so that no request stays stuck there."""
    with contextlib.ExitStack() as cleanup:
        session, login = _open(address, stop, cleanup)
        session.send(f'host-relay -- "$found" {login.cluster_id}')
        if (said := session.line()) not in ("ready", "cut-off"):
            raise CoterieError("noCluster", f"{address.destination}: {said.removeprefix('fails ')}", restart_hint(address))
        cleanup.pop_all()
        return session, login


def _answer(session: Session) -> Any:
    said = session.line(_BUSY_SECONDS)
    try:
        return json.loads(said).get("error")
    except (ValueError, AttributeError):
        return {"code": "failed", "message": said.removeprefix("fails ")[:200]}


def renew(address: SSHAddress, stop: threading.Event) -> Login:
    """Extends the login that the host has now."""
    deadline = time.monotonic() + _BUSY_SECONDS
    while True:
        with contextlib.ExitStack() as cleanup:
            session, login = _open(address, stop, cleanup)
            session.send('host-session -- "$found" ""')
            if not (error := _answer(session)):
                session.send(json.dumps({"verb": "renew", "credential": login.credential}))
                error = _answer(session)
        if not error:
            return login
        if error["code"] not in _BUSY_CODES or time.monotonic() > deadline or stop.wait(3):
            raise CoterieError(error["code"], f"{address.destination}: {error['message']}", error.get("hint") or restart_hint(address))
