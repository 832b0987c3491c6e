"""Decides which of the client's installed distributions are shipped. Nothing here asks a package index.

A job starts without any, because a node may have the same versions or see the client's virtual environment. A worker that lacks
one says so, and the next job has it. A later process whose calls refer to the same modules ships it at once.
"""

from __future__ import annotations

import hashlib
import sys
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path

from .._errors import log
from .._files import _local_cache
from .._files._archive import Tree, stamp
from .._files._distributions import Distribution, Installed, installed, normalized
from .._protocol import SITE, Manifest, Platform
from ._interpreter import Interpreter, movable

#: Where another round is costly or impossible, pure distributions up to this size are shipped because this process has imported them.
_SMALL_BYTES = 8 << 20
_CLIENT_ONLY = ("pathspec", "IPython", "ipykernel")
#: Packing and uploading more than this takes long enough to need a reason.
_QUIET_BYTES = 32 << 20


@dataclass(frozen=True)
class Selection:
    installed: Installed
    shipped: frozenset[str] = frozenset()
    #: The distributions that cannot be shipped, each with the reason. Workers use the node's own, if it has one.
    refused: dict[str, str] = field(default_factory=dict)
    #: The client's Python, if that is shipped too.
    interpreter: Interpreter | None = None

    @property
    def distributions(self) -> list[Distribution]:
        return [each for name, each in self.installed.by_name.items() if name in self.shipped]

    @property
    def _with_interpreter(self) -> list[Distribution]:
        return [each for each in self.distributions if self.interpreter and self.interpreter.owns(each)]

    @property
    def in_site(self) -> list[Distribution]:
        """The shipped distributions that do not travel within the interpreter's folder, so any Python of the platform can use them."""
        return [each for each in self.distributions if not (self.interpreter and self.interpreter.owns(each))]

    def stamp(self) -> str:
        stamps: list[object] = [list(each.stamps()) for each in self.distributions]
        if self.interpreter:
            stamps += [(str(path), stamp(path)) for path in self.interpreter.paths(self._with_interpreter) if path.suffix != ".pyc"]
        return hashlib.sha256(ascii(stamps).encode()).hexdigest()

    def tree(self) -> Tree:
        tree = self.interpreter.tree(self._with_interpreter) if self.interpreter else {}
        names = ["Python"] * bool(tree) + [each.name for each in self.distributions]
        tree |= {f"{SITE}/{place}": path for each in reversed(self.in_site) for place, path in each.files()}
        if size := sum(path.stat().st_size for path in tree.values() if isinstance(path, Path)):
            report = log.warning if size > _QUIET_BYTES else log.info
            report("coterie: shipping %d MiB of packages: %s", size >> 20, ", ".join(names))
        return tree


class Packages:
    def __init__(self, names: Iterable[str], is_automatic: bool) -> None:
        """`is_automatic` is true unless the user has said where the workers' packages come from."""
        if isinstance(names, str):
            raise TypeError("packages must be a list of names")
        self.is_automatic = is_automatic
        self._selection = Selection(installed())
        #: The top-level modules of distributions that calls are known to need.
        self.needed: tuple[str, ...] = ()
        #: The needed modules that were known before any worker asked. They are part of the key in the local cache.
        self._foreseen: set[str] = set()
        self.nodes: object = None
        for name in names:
            if not is_automatic:
                raise ValueError("packages cannot be combined with requirements, image or python")
            distribution = self._selection.installed.by_name.get(normalized(name))
            if not (modules := distribution.modules if distribution else self._selection.installed.by_module.keys() & {name}):
                raise ValueError(f"packages names {name}, which is not installed in {sys.prefix}")
            self.need(modules)
        self._named = self.needed

    def selection(self) -> Selection:
        """What the next job ships. It stays the same object until it changes."""
        if (current := installed()) is not self._selection.installed and current != self._selection.installed:
            self._selection = Selection(current, interpreter=self._selection.interpreter)
        return self._selection

    def need(self, modules: Iterable[str]) -> None:
        self.needed = tuple(sorted({*self.needed, *(self.selection().installed.by_module.keys() & modules)}))

    def foresee(self, modules: Iterable[str]) -> None:
        """Notes modules that calls refer to, and selects at once what an earlier process had to ship for them."""
        old = self.selection()
        if new := (old.installed.by_module.keys() & {*modules, *self._named}) - self._foreseen:
            self._foreseen |= new
            self.need(new)
            if self.is_automatic and self.nodes and (known := _local_cache.load(self._key())):
                self.need(known["needed"])
                if shipped := set(known["shipped"]) - old.shipped - old.refused.keys():
                    interpreter = movable() if known["interpreter"] else old.interpreter
                    self._selection = replace(old, shipped=old.shipped | shipped, interpreter=interpreter)

    def remember(self, has_worked: bool) -> None:
        """Lets the next process start with the present selection, or without any."""
        selection = self.selection()
        is_complete = has_worked and not selection.refused
        known = {"needed": self.needed, "shipped": sorted(selection.shipped), "interpreter": bool(selection.interpreter)}
        _local_cache.store(self._key(), known if is_complete else None)
        if not has_worked:
            _local_cache.store(self._interpreter_key(), None)

    def _key(self) -> object:
        return self._interpreter_key(), sorted(self._foreseen), [str(each.info) for each in self._selection.installed.by_name.values()]

    def _interpreter_key(self) -> object:
        return self.nodes, sys.base_prefix

    def set_nodes(self, nodes: object) -> None:
        """Takes a description of the nodes, under which it is remembered what they lack."""
        self.nodes = nodes
        if _local_cache.load(self._interpreter_key()):
            self.ship_interpreter()

    @property
    def may_ship_interpreter(self) -> bool:
        return self.is_automatic and not self._selection.interpreter and movable() is not None

    def ship_interpreter(self) -> bool:
        """Selects the client's Python, for nodes that lack its version. Returns whether that changes anything."""
        if not self.may_ship_interpreter:
            return False
        self._selection = replace(self.selection(), interpreter=movable())
        if self.nodes:
            _local_cache.store(self._interpreter_key(), True)
        return True

    def may_be_missing(self) -> bool:
        """Whether a worker may ask for a package that calls are known to need."""
        selection = self.selection()
        owners = {each.name for module in self.needed for each in selection.installed.by_module.get(module, [])}
        return self.is_automatic and not owners <= selection.shipped | selection.refused.keys()

    def ship(self, node: Platform | None, is_generous: bool) -> bool:
        """Selects what is needed, and with `is_generous` small pure packages that are imported. Returns whether any is new."""
        old = self.selection()
        wanted = old.installed.closure(self.needed)
        if is_generous and wanted:
            imported = set(old.installed.closure(old.installed.by_module.keys() & sys.modules.keys()))
            imported -= set(old.installed.closure(_CLIENT_ONLY))
            wanted += [each for each in imported if not each.platform and each.size <= _SMALL_BYTES]
        new = [each for each in wanted if each.name not in old.shipped and each.name not in old.refused]
        interpreter = movable() if node is None or node.suffix == Platform.here().suffix else None
        from_conda = [each for each in new if each.platform and interpreter and interpreter.owns(each)]
        if new:
            refused = {each.name: blocker for each in new if each not in from_conda and (blocker := each.blocker(node))}
            shipped = old.shipped | ({each.name for each in new} - refused.keys())
            self._selection = Selection(old.installed, shipped, old.refused | refused, interpreter if from_conda else old.interpreter)
        return bool(new)

    def manifest(self, selection: Selection, is_durable: bool) -> Manifest:
        modules = selection.installed.by_module
        settled = selection.shipped | selection.refused.keys()
        offered = [name for name, owners in modules.items() if self.is_automatic and any(each.name not in settled for each in owners)]
        platform = max((each.platform for each in selection.in_site if each.platform), default=None)
        infos = {name: [each.info.name for each in owners] for name, owners in modules.items()}
        return Manifest(infos, offered, platform, self.remedy() if platform or is_durable else "")

    def remedy(self, module: str | None = None) -> str:
        """How to give the nodes everything that is needed, in the versions that are installed here."""
        selection = self._selection
        if module and module not in selection.installed.by_module:
            return "pass requirements=, image= or workdir="
        wanted = selection.installed.closure([module, *self.needed] if module else self.needed)
        reasons = [selection.refused[each.name] for each in wanted if each.name in selection.refused]
        return "".join(f"{reason}: " for reason in reasons[:1]) + f"pass requirements={[each.pin for each in wanted]}"
