"""Finds the environment variables that the program has set. Those that it has inherited, with their secrets, stay here."""

from __future__ import annotations

import locale
import os
import re
from collections.abc import Iterable, Mapping

from . import _start_environment
from ._references import ANY_VARIABLE

#: These variables describe a machine or a process, so workers have their own.
_LOCAL = re.compile(r"PATH|HOME|PWD|OLDPWD|TMPDIR|TEMP|TMP|LC_CTYPE|DISPLAY|VIRTUAL_ENV|(PYTHON|LD_|DYLD_|COTERIE_|XDG_|__CF_).*")
#: These come and go with the terminal or notebook. They count only if code names them, so that another login keeps the cache.
_SESSION = re.compile(r"_|SHLVL|STY|COLORTERM|LS_COLORS|WINDOWID|(SSH_|TMUX|TERM|DBUS_|JPY_|VSCODE_).*")
#: Workers get these variables, and `TZ`, even if the client has inherited them.
_LOCALE = re.compile(r"LANG|LC_(ALL|COLLATE|MESSAGES|MONETARY|NUMERIC|TIME)")


def _is_local(name: str, value: str) -> bool:
    """Whether a variable is wrong on another machine: also a library's path to its own files, or Jupyter's backend for plots."""
    return bool(_LOCAL.fullmatch(name)) or "/site-packages/" in value or name == "MPLBACKEND" and "inline" in value


def for_workers() -> dict[str, str]:
    inherited = {name: value for name, value in _start_environment.inherited().items() if name != "TZ" and not _LOCALE.fullmatch(name)}
    return {name: value for name, value in sorted(os.environ.items()) if inherited.get(name) != value and not _is_local(name, value)}


def _has_locale(name: str) -> bool:
    before = locale.setlocale(locale.LC_TIME)
    try:
        locale.setlocale(locale.LC_TIME, name)
    except locale.Error:
        return False
    locale.setlocale(locale.LC_TIME, before)
    return True


def adopt(variables: Mapping[str, str]) -> None:
    """Sets the client's variables in a worker, except a locale that the node lacks, which would make programs complain or fail."""
    os.environ.update({name: value for name, value in variables.items() if not _LOCALE.fullmatch(name) or _has_locale(value)})


def withheld(read: set[str], sent: Iterable[str]) -> list[str]:
    """Those of the variables which calls may read that a process pool would have, and that workers do not get."""
    if ANY_VARIABLE in read:
        read = read | {name for name in os.environ if not _SESSION.fullmatch(name)}
    names = sorted(os.environ.keys() & read.difference(sent))
    return [name for name in names if not _LOCAL.fullmatch(name) or _start_environment.inherited().get(name) != os.environ[name]]
