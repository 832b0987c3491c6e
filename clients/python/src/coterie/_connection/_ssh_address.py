"""Reads `ssh://[USER@]HOST[:PORT][/NAME]`."""

from __future__ import annotations

import re
from typing import NamedTuple

from .._errors import CoterieError

#: No part can be an option of ssh, or shell syntax in a `ProxyCommand` or on the host.
_WORD = r"[A-Za-z0-9_][A-Za-z0-9._-]{0,254}"
_ADDRESS = re.compile(
    rf"ssh://(?P<user>(?:{_WORD}@){{0,2}})(?:(?P<host>{_WORD})|\[(?P<ipv6>[0-9A-Fa-f:.]+)\])(?::(?P<port>[0-9]{{1,5}}))?(?:/(?P<name>{_WORD}))?"
)


def is_ssh(url: str) -> bool:
    return url.startswith("ssh://")


class SSHAddress(NamedTuple):
    #: `HOST` or `USER@HOST`.
    destination: str
    port: int | None
    #: The cluster's name. Empty for the account's only cluster on that host.
    cluster: str

    @staticmethod
    def of(url: str) -> SSHAddress:
        if not (parts := _ADDRESS.fullmatch(url)) or not 0 < int(parts["port"] or 22) < 65536:
            remedy = "use ssh://[USER@]HOST[:PORT][/NAME] for each host, and put other options into ~/.ssh/config"
            raise CoterieError("badInput", f"{url!r} is not an ssh address", remedy)
        port = int(parts["port"]) if parts["port"] else None
        return SSHAddress(parts["user"] + (parts["host"] or parts["ipv6"]), port, parts["name"] or "")

    @property
    def words(self) -> list[str]:
        """The arguments of ssh that name the host."""
        return [*(["-p", str(self.port)] if self.port else []), "--", self.destination]

    @property
    def trial(self) -> str:
        return f"try: ssh {f'-p {self.port} ' if self.port else ''}{self.destination} true"
