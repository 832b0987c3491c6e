"""Reads the `requirements` that workers install with pip."""

from __future__ import annotations

import os
import re
import sysconfig
from collections.abc import Iterable
from pathlib import Path

from .._files._archive import Content, StrPath, Tree, add_file
from .._protocol import DIRECTORY

_WHEELS = f"./{DIRECTORY}/wheels/"
#: Matches a pinned line: one version of a package, or an option that neither adds packages nor names a file of the project.
_PINNED = re.compile(
    r"[\w.-]+\s*(\[[^\]]*\])?\s*===?\s*[\w.!+-]+\s*(;.*|--hash.*|\\)?"
    r"|(--hash|-i|--index-url|--extra-index-url|--no-index|--(only|no|prefer)-binary|--require-hashes|--trusted-host|--pre)\b.*"
    r"|(-f|--find-links)[\s=]+(/|\w+://).*|"
)


def _pip_wheel() -> Path | None:
    """The wheel from which `venv` installs pip."""
    places = [sysconfig.get_config_var("WHEEL_PKG_DIR"), Path(sysconfig.get_path("stdlib"), "ensurepip/_bundled")]
    return next((wheel for place in places if place for wheel in Path(place).glob("pip-*.whl")), None)


class Requirements:
    def __init__(self, requirements: StrPath | Iterable[StrPath]) -> None:
        base = Path()
        if isinstance(requirements, str | os.PathLike):
            if not os.path.isfile(requirements):
                raise ValueError(f"there is no requirements file {requirements}: for packages, pass a list such as ['numpy']")
            base, requirements = Path(requirements).parent, Path(requirements).read_text(encoding="utf-8-sig").splitlines()
        #: What pip needs. Empty if there is nothing to install.
        self.tree: Tree = {}
        #: The lines that may install something else tomorrow.
        self.unpinned: list[str] = []
        lines = []
        for line in map(str, requirements):
            if line.endswith((".whl", ".tar.gz")) and "://" not in line and not line.lstrip().startswith("#"):
                source, line = (base / line).resolve(strict=True), _WHEELS + Path(line).name
                add_file(self.tree, line.removeprefix("./"), source)
            elif not _PINNED.fullmatch(re.sub(r"(^|\s)#.*", "", line).strip()):
                self.unpinned.append(line)
            lines.append(line)
        if lines:
            self.tree[f"{DIRECTORY}/requirements.txt"] = Content("\n".join(lines).encode())
            if wheel := _pip_wheel():
                self.tree[f"{DIRECTORY}/pip.whl"] = wheel
