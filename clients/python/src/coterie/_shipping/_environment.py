"""Prepares what a worker needs on a node: this package, the user's modules, an interpreter, and the requirements."""

from __future__ import annotations

import functools
import math
import os
import posixpath
import re
import secrets
import shlex
import site
import sys
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from pathlib import Path

import cloudpickle

from .._files import _here
from .._files._archive import Content, Stamp, StrPath, Tree, stamp
from .._protocol import (
    DIRECTORY,
    FILES,
    INITIALIZER,
    LIBRARY,
    SETTINGS,
    SITE,
    START,
    UNFIT,
    UNFIT_EXIT,
    UNSHIPPED,
    VALUES,
    Change,
    Reach,
    Start,
    encode,
)
from .._replies import _logs, _unshipped
from .._state import _carried, _inherited, _subclasses, _variables
from .._state._references import ANY_MODULE, ARGUMENTS, SCRIPT_GLOBALS, SUBCLASSES
from .._state._settings import without_arguments
from .._state._spawn import Script
from .._state._values import Value
from . import _options, _python_check
from ._changes import Project
from ._layers import Layer
from ._modules import Code, OwnModules, code_files
from ._packages import Packages, Selection
from ._packing import Packer
from ._requirements import Requirements

_SETUP = f"cd {FILES} && sh {DIRECTORY}/setup"

#: The globals that Python and IPython set. Those for a notebook's history would cause a miss of the cache in each cell.
_NOT_THE_USERS = re.compile(r"__.*|_i?\d*|_i{2,3}|_[dio]h")
_THREAD_VARIABLES = ("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS", "NUMEXPR_NUM_THREADS", "NUMBA_NUM_THREADS")

# Debian's Python has no pip of its own.
_INSTALL = """\
set -- {directory}/pip.whl/pip
if "$python" -c 'import pip' 2>/dev/null || [ ! -e {directory}/pip.whl ]; then set -- -m pip; fi
"$python" "$@" install --quiet --no-input --no-cache-dir --no-compile --no-warn-conflicts --disable-pip-version-check \\
    --target {directory}/site --requirement {directory}/requirements.txt >&2
"""

#: A worker's `coterie/__init__.py`. Compiling and importing the client would be most of its start.
_LAZY_PACKAGE = b"""\
def __getattr__(name):
    if name.startswith("_") and name not in ("__all__", "__version__"):
        raise AttributeError(name)
    from . import _public

    return getattr(_public, name)
"""


def _setup_script(python: str | None, installs: bool) -> Content:
    return Content((_python_check.script(python) + (_INSTALL.format(directory=DIRECTORY) if installs else "")).encode())


def _client_files() -> Tree:
    """The code of this package and of cloudpickle, except for the `__init__.py` that `_LAZY_PACKAGE` replaces."""
    packages = {"coterie": Path(__file__).parents[1], "cloudpickle": Path(cloudpickle.__file__).parent}
    files: Tree = {f"{LIBRARY}/{place}": path for name, folder in packages.items() for place, path in code_files(name, folder)}
    files[f"{LIBRARY}/coterie/_public.py"] = files.pop(f"{LIBRARY}/coterie/__init__.py")
    return files


def _spellings(*folders: StrPath | None) -> list[str]:
    """The absolute paths of the folders, with and without resolving links, since a call may use either."""
    return sorted({spell(os.fspath(folder)) for folder in folders if folder is not None for spell in (os.path.abspath, os.path.realpath)})


class Environment:
    def __init__(
        self,
        options: _options.WorkerOptions,
        *,
        returns_files: bool,
        out: StrPath | None = None,
        is_durable: bool = False,
        is_cached: bool = False,
        script: Script | None = None,
        calls_per_process: int | None = None,
    ) -> None:
        """With `is_cached`, the job's files and variables are the same whenever its calls are. Workers import `script`."""
        _options.check(options, returns_files)
        fields, env = _options.request_fields(options), options.get("env") or {}
        workdir, python, initializer = options.get("workdir"), options.get("python"), options.get("initializer")
        here = str(fields["here"]) if options.get("here") else None
        self._initializer = None if initializer is None else (initializer, tuple(options.get("initargs", ())))
        self._pickled_initializer: Callable[[], bytes] | None = None
        main = getattr(sys.modules["__main__"], "__file__", None)
        folders = _spellings(".", main and os.path.dirname(os.path.abspath(main)), workdir)
        self._start = Start(returns_files=returns_files, is_durable=is_durable, out=_spellings(out), folders=folders, here=here)
        self._start = self._start._replace(calls_per_process=calls_per_process, project=None if here else os.path.abspath(workdir or "."))
        self._script, self.calls_per_process = script, calls_per_process
        self._has_begun, self._follows_directory = False, options.get("here") is True
        self._keepers: list[str] = []
        self._given = set(env)
        self._examined: tuple[int, int, Code | None] = 0, 0, None
        #: What the calls so far refer to. None while that is nothing which workers have differently.
        self.reach: Reach | None = None
        #: If calls use `__subclasses__`: the classes of the user's modules that they reach, and the subclasses that were last sent.
        self._bases: list[type] | None = None
        self._subclasses: list[type] = []
        self._workdir = None if workdir is None else Path(workdir).resolve()
        self._modules = OwnModules(Path(here) if here else self._workdir, initializer is not None, sends_settings=not script)
        self.packer = Packer(self._modules, is_stable=is_cached, by_name=bool(script))
        self._modules.carry = functools.partial(_carried.with_values, packer=self.packer)
        if script and script.module:
            self.packer.references.modules.add(script.module)
            self._modules.include([script.module.partition(".")[0]])
        elif script and script.file:
            self.packer.references.note_source(script.file[1].data)
        requirements = Requirements(options.get("requirements", ()))
        if is_cached and requirements.unpinned:
            raise ValueError(f"the cache would not notice a new version of {requirements.unpinned[0]!r}: pin it, as in name==1.0")
        self.packages = Packages(options.get("packages", ()), is_automatic=not (requirements.tree or options.get("image") or python))
        self._project = Project(self._workdir, options.get("files", ()), out)
        project = self._project
        self.packer.shipped = lambda: project.tree
        if any(name.partition("/")[0] == DIRECTORY for name in self._project.tree):
            raise ValueError(f"{DIRECTORY} cannot be shipped, because the executor keeps its own files there: rename or ignore it")
        if here and python and "/" in python:
            python = posixpath.join(here, python)
        setup = requirements.tree | {f"{DIRECTORY}/setup": _setup_script(python, bool(requirements.tree))}
        # A cached setup does not see the project, so it cannot use an interpreter or a variable that names a file there.
        uses_project = any(os.path.normpath(path) in self._project.tree for path in (python, *env.values()) if isinstance(path, str))
        caches_setup = bool(requirements.tree) and not (requirements.unpinned or uses_project or here or options.get("copy_files"))
        self._setup_layer = Layer(lambda: setup) if caches_setup else None
        self._tree: Tree = {} if caches_setup else setup
        # Forked workers agree on the hash of a string, and code that partitions data relies on it.
        seed = env.get("PYTHONHASHSEED") or os.environ.get("PYTHONHASHSEED", "").replace("random", "")
        self._hash_seed = seed or ("1" if is_cached else str(secrets.randbits(32)))
        defaults = dict.fromkeys(_THREAD_VARIABLES, str(math.ceil(options.get("cpus") or 1))) | {"PYTHONUSERBASE": site.getuserbase()}
        variables = {
            **defaults,
            # With `up --like-ssh`, the login decides these.
            "COTERIE_DEFAULTS": " ".join(name for name in defaults if name not in env),
            # A leaf that is busy with a long call must not hold batches that an idle leaf could run. It batches those of a map itself.
            **({} if is_durable else {"COTERIE_STREAM_WINDOW": "1"}),
            **env,
        }
        #: The fields of the request that creates a job.
        self.fields = fields | {"env": variables, "setup": _SETUP, "cacheSetup": caches_setup or None, "cache": is_cached or None}

    @property
    def out(self) -> Sequence[str]:
        """The absolute paths of the folder that receives files."""
        return self._start.out

    def copy_initializer(self) -> None:
        """Later changes to the initializer and its arguments do not reach the workers."""
        if self._initializer:
            self._pickled_initializer = self.packer.initializer(*self._initializer)

    def begin(self) -> None:
        """Called before each call. At the first, which is when a standard executor forks, it records what the workers inherit."""
        if self._has_begun:
            return
        if self._follows_directory and _here.directory(True) != self._start.here:
            self.fields |= _here.fields(True)
            self._start = self._start._replace(here=str(self.fields["here"]))
        if self._initializer:
            self._tree[INITIALIZER] = Content((self._pickled_initializer or self.packer.initializer(*self._initializer))())
        # Variables may be secret. They travel in the job's files, which unlike its options only its owner can read.
        variables = {name: value for name, value in _variables.for_workers().items() if name not in self._given}
        self._start = self._start._replace(variables=variables, log_levels=_logs.levels(), loggers=_logs.handled())
        if not self.fields["cache"]:
            folders = filter(os.path.isdir, [*self._start.out, *self._start.folders])
            self._start = self._start._replace(inodes={folder: os.stat(folder).st_ino for folder in folders})
        if not self._script:
            self._start = self._start._replace(warning_filters=_inherited.warning_filters(), numpy_errors=_inherited.numpy_errors())
            self._start = self._start._replace(decimal_contexts=_inherited.decimal_contexts())
        if not self._script and not self._start.is_durable:
            self._start = self._start._replace(known_classes=list(map(self.packer.token, _subclasses.with_hooks())))
        self._initializer = self._pickled_initializer = None
        self._has_begun = True

    def snapshot(self, is_idle: bool) -> Code:
        """The user's modules for the calls just pickled. Edited data needs new workers, so it counts only if no other calls run."""
        if is_idle:
            if self._project.refresh(self._modules.code_paths()):
                self._modules.renew()
            self._modules.check_data()
        code, references = self._modules.snapshot(), self.packer.references
        while (counts := (len(references.modules), len(references.variables))) != self._examined[:2] or code is not self._examined[2]:
            self._examined = *counts, code
            self._examine(code)
            code = self._modules.snapshot()
        if self._bases is not None and (subclasses := _subclasses.descendants(self._bases)) != self._subclasses:
            self._subclasses = subclasses
            self._modules.add_change(_carried.carry(Change("__main__", (SUBCLASSES,)), subclasses, self.packer))
            return self.snapshot(is_idle=False)
        return code

    def _examine(self, code: Code) -> None:
        """Follows the calls' code through the user's modules. That may add modules and references, which need another look."""
        references = self.packer.references
        own, others, variables = references.through(code.sources())
        self._modules.include_folders(others)
        self.packages.foresee(others)
        changed = {change.module.partition(".")[0] for change, _ in code.changes}
        modules = changed if ANY_MODULE in others else changed & (own | {"__main__"})
        for change, needed in code.changes:
            if change.module.partition(".")[0] in modules:
                references.modules.update(needed.modules, change.readers)
                references.variables.update(needed.variables)
        if SUBCLASSES in others and not self._script:
            self._bases = _subclasses.of_modules(own)
        is_by_name = SCRIPT_GLOBALS in others and not self._script
        names = sorted(name for name in vars(sys.modules["__main__"]).copy() if is_by_name and not _NOT_THE_USERS.fullmatch(name))
        reach = Reach(sorted(modules), _variables.withheld(variables, self._given | self._start.variables.keys()), names)
        self.reach = reach if any(reach) else None

    def would_start_like(self, other: Environment) -> bool:
        """Whether new workers would get the same files and settings as those of `other`, which has begun."""
        self.begin()
        self._modules.include(other._modules.names)
        states = [(each.fields, each._start, each._tree, each._script, each._project.stamps) for each in (self, other)]
        ours, theirs = self._modules.snapshot(), other._modules.snapshot()
        changes = [[each.change for each in code.changes] for code in (ours, theirs)]
        return states[0] == states[1] and ours == theirs and changes[0] == changes[1]

    def data_stamps(self) -> dict[Path, Stamp | None]:
        """The stamps of the files as the workers got them. Modules are left out, whose edits count only once they are reloaded."""
        stamps = self._project.stamps | self._modules.data_stamps()
        for path in self._modules.code_paths():
            stamps.pop(path.resolve(), None)
        return stamps

    def is_unshipped(self, name: str) -> bool:
        """Whether the client has a file with this path of the working directory, and workers do not."""
        return name not in self._project.tree and any(os.path.isfile(os.path.join(folder, name)) for folder in (".", self._workdir or "."))

    def cached_snapshot(self) -> Code:
        """A snapshot for the result cache. It omits the script, the modules beside it and `sys.argv`, unless calls refer to them."""
        code = self.snapshot(is_idle=False)
        # Adds own modules that calls name but the client has not imported. A node might import them unseen by the cache.
        while self._modules.include((reached := self.packer.references.through(code.sources())).others):
            code = self.snapshot(is_idle=False)
        if ANY_MODULE not in reached.others:
            code = code.only(reached.own | sys.modules.keys())
        return code if ARGUMENTS in reached.others else replace(code, settings=without_arguments(code.settings))

    def layers(self, selection: Selection, tree: Tree) -> list[Layer]:
        """What the cluster keeps between jobs: the packages or a cached setup, and large data among the files of `tree`."""
        client, layers = _client_files(), [self._setup_layer] if self._setup_layer else []
        stamps = [stamp(path) for path in client.values() if isinstance(path, Path)]
        if selection.shipped or selection.interpreter:
            layers = [Layer(lambda: selection.tree() | client, f"{selection.stamp()} {stamps}", client)]
        # A durable job is kept itself.
        data, data_stamp = ({}, None) if self._start.is_durable else self._project.large_data(tree)
        return layers + [
            Layer(lambda: data | client, data_stamp and f"{data_stamp} {stamps}", data | client, keepers=self._keepers)
        ] * bool(data)

    def tree(self, code: Code, selection: Selection, values: Iterable[Value]) -> Tree:
        """The files of a job that runs this version of the user's modules."""
        start = self._start._replace(manifest=self.packages.manifest(selection, self._start.is_durable))
        if here := start.here:
            paths = {place: path.resolve() for place, (path, _) in code.files.items() if place.endswith(".py")}
            start = start._replace(originals={place: str(path) for place, path in paths.items() if path.is_relative_to(here)})
        tree = self._project.tree | self._tree | {SETTINGS: Content(code.settings)}
        tree.update((f"{VALUES}/{value.digest}", Content(value.read())) for value in values)
        tree.update((f"{LIBRARY}/{place}", content) for place, (_, content) in code.files.items())
        own = [path for paths in code.places.values() for path in paths]
        tree.update((f"{LIBRARY}/{place}", path) for place, path in selection.installed.editable_metadata(own))
        tree.update(_client_files())
        tree[f"{LIBRARY}/coterie/__init__.py"] = Content(_LAZY_PACKAGE)
        # A module within the working directory is imported from there, so that it finds the files around it.
        parents = (self._in_workdir(path.parent) for paths in code.places.values() for path in paths)
        search = {parent for parent in parents if parent is not None}
        for place, (path, content) in code.files.items():
            package = self._in_workdir(path.parents[place.count("/") - 1]) if "/" in place else None
            target = self._in_workdir(path)
            is_shipped = target in tree or package in tree or path.suffix == ".pyc"
            if target and is_shipped and tree.get(target) in (None, path.resolve()):
                tree[target] = content
        libraries = {path.parent for path in own} | ({self._script.file[0].parent} if self._script and self._script.file else set())
        reach = self.reach or Reach()
        # Calls that an executor gets later may reach further modules.
        changes = [each for each, _ in code.changes if not start.is_durable or each.module.partition(".")[0] in reach.modules]
        start = start._replace(libraries=sorted(map(str, libraries)), changes=changes, reach=reach)
        if self._script:
            start = start._replace(script=self._add_script(self._script, tree))
        tree[START] = Content(encode(start))
        if start.is_durable:
            tree[UNSHIPPED] = _unshipped.names(start.project, tree)
        python_path = ":".join(f'"$PWD"/{shlex.quote(place)}' for place in [*sorted(search), LIBRARY, SITE])
        tree[f"{DIRECTORY}/worker"] = Content(
            f"cd {FILES} || exit\nexport PYTHONHASHSEED={shlex.quote(self._hash_seed)}\n"
            # The setup may be from the node's cache, and the right Python may have been installed since.
            f"if [ -e {DIRECTORY}/unfit ]; then rm {DIRECTORY}/unfit && sh {DIRECTORY}/setup </dev/null >&2 || exit; fi\n"
            f"if [ -e {DIRECTORY}/unfit ]; then printf %s '{UNFIT}' | cat - {DIRECTORY}/unfit >&2; exit {UNFIT_EXIT}; fi\n"
            f'export PYTHONPATH={python_path}${{PYTHONPATH:+:$PYTHONPATH}} PATH="$PWD/{SITE}/bin:$PATH"\n'
            f'IFS= read -r python <{DIRECTORY}/python\nexec "$python" -u -m coterie._worker._main\n'.encode()
        )
        return tree

    def _add_script(self, script: Script, tree: Tree) -> dict[str, str]:
        """Puts the script where it finds the files around it, and returns `Start.script`."""
        if script.file is None:
            return {"module": script.module} if script.module else {}
        path, content = script.file
        if self._start.here and path.is_relative_to(self._start.here):
            return {"path": str(path)}
        place = self._in_workdir(path)
        if place is None or place not in tree:
            # Unless the script is shipped as a module anyway, it gets another name, so that it hides no module.
            place = f"{LIBRARY}/{path.name}" if f"{LIBRARY}/{path.name}" in tree and path.suffix == ".py" else f"{LIBRARY}/__mp_main__.py"
        tree[place] = content
        return {"path": place}

    def _in_workdir(self, path: Path) -> str | None:
        path = path.resolve()
        return path.relative_to(self._workdir).as_posix() if self._workdir and path.is_relative_to(self._workdir) else None
