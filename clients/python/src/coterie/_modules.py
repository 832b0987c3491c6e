"""Finds the source of the user's own modules, which pickles refer to by name. Installed packages are not shipped."""

from __future__ import annotations

import os
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path

_CODE = (".py", ".so")


def code_files(name: str, path: Path) -> Iterator[tuple[str, Path]]:
    """The code of a module or package, by its path below a directory of `sys.path`."""
    if path.is_file() and os.access(path, os.R_OK):
        yield path.name, path
    for directory, children, files in os.walk(path):
        children[:] = [child for child in children if child.isidentifier() and not Path(directory, child, "pyvenv.cfg").exists()]
        for file in (Path(directory, file) for file in files if file.endswith(_CODE)):
            if os.access(file, os.R_OK):
                yield (name / file.relative_to(path)).as_posix(), file


def _is_own(path: Path) -> bool:
    is_installed = not {"site-packages", "dist-packages"}.isdisjoint(path.parts) or path.is_relative_to(sysconfig.get_path("stdlib"))
    return not is_installed and os.path.exists(path)


def _imported(name: str) -> list[Path]:
    """Where a module that is not in a package came from, if it is the user's."""
    # Reading the spec from the dictionary runs no `__getattr__` of a lazy module.
    spec = getattr(sys.modules.get(name), "__dict__", {}).get("__spec__")
    if spec is None or spec.name != name or name in sys.stdlib_module_names:
        return []
    places = spec.submodule_search_locations or ([spec.origin] if spec.has_location else [])
    return [path for path in (Path(place).absolute() for place in places) if _is_own(path)]


def _beside_main() -> dict[str, list[Path]]:
    """The modules and packages next to the script or notebook, which a function may import when it runs."""
    main = sys.modules["__main__"]
    is_script = getattr(main, "__spec__", None) is None and hasattr(main, "__file__")
    directory = Path(main.__file__ or "").resolve().parent if is_script else Path.cwd()
    if not _is_own(directory) or not os.access(directory, os.R_OK):
        return {}
    return {
        path.stem: [path]
        for path in sorted(directory.iterdir())
        if path.stem.isidentifier() and os.path.isfile(path if path.suffix == ".py" else path / "__init__.py")
    }


class OwnModules:
    def __init__(self) -> None:
        #: The files or directories of each top-level module.
        self.places = _beside_main()
        self._seen = {"__main__", "coterie"}
        self._module_count = 0

    def refresh(self) -> bool:
        """Whether modules of the user's have been imported that were not known."""
        if len(sys.modules) == self._module_count:
            return False
        self._module_count = len(sys.modules)
        names = {name for name in list(sys.modules) if "." not in name} - self._seen
        self._seen |= names
        new = {name: places for name in names if (places := _imported(name)) and places != self.places.get(name)}
        self.places = self.places | new
        return bool(new)
