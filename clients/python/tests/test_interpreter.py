"""The client's Python is shipped to nodes that lack its version, and with conda's packages."""

import json
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import textwrap
from pathlib import Path

import pytest
from clusters import CLIENT, TIMEOUT, LocalCluster, write

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only a pod has a /tmp of its own, which hides the client's Python")

VERSION = "python{}.{}".format(*sys.version_info)


@pytest.fixture(scope="module")
def prefix(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of this Python, without the larger parts of its library that the client does not use."""
    prefix = tmp_path_factory.mktemp("prefix")
    (prefix / "bin").mkdir()
    shutil.copy(Path(sys.executable).resolve(), prefix / "bin" / VERSION)
    unused = "test", "tests", "*-packages", "config-*", "idlelib", "ensurepip", "lib2to3", "tkinter", "pydoc_data", "*.opt-?.pyc", "_test*"
    shutil.copytree(sysconfig.get_path("stdlib"), prefix / "lib" / VERSION, ignore=shutil.ignore_patterns(*unused))
    return prefix


def run(local: LocalCluster, prefix: Path, directory: Path, script: str) -> list[str]:
    write(directory, {"main.py": textwrap.dedent(script)})
    environment = local.environment | {"PYTHONPATH": f"{CLIENT / 'src'}:{sysconfig.get_path('purelib')}", "XDG_CACHE_HOME": str(directory)}
    command = [str(prefix / "bin" / VERSION), "main.py"]
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=2 * TIMEOUT)
    assert done.returncode == 0 and "Warning" not in done.stderr, done.stderr
    return done.stdout.splitlines()


def test_nodes_without_the_clients_version_get_its_interpreter(local: LocalCluster, prefix: Path, tmp_path: Path) -> None:
    script = """
        import coterie, os, subprocess, sys

        def describe(_=None):
            return os.path.relpath(sys.prefix), int(subprocess.check_output([sys.executable, "-c", "print(6 * 7)"]))

        with coterie.Executor(3, env=ENV) as pool:
            print(pool.submit(describe).result())
        with coterie.Executor(1, env=ENV) as pool:
            print(bool(pool._environment.packages.selection().interpreter))
        print(coterie.connect().map(describe, [0], env=ENV).values()[0])
    """
    # Every Python on the workers' path says that it is 3.6.
    with tempfile.TemporaryDirectory(prefix="coterie-", dir="/opt") as directory:
        write(Path(directory), dict.fromkeys([VERSION, "python3", "python"], "#!/bin/sh\necho cpython 3.6\n"))
        for path in (Path(directory), *Path(directory).iterdir()):
            path.chmod(0o755)
        lines = run(local, prefix, tmp_path, script.replace("ENV", repr({"PATH": f"{directory}:{os.defpath}"})))
    assert lines == ["('.coterie/prefix', 42)", "True", "('.coterie/prefix', 42)"]


def test_condas_packages_arrive_with_their_libraries(local: LocalCluster, prefix: Path, tmp_path: Path) -> None:
    """Like conda's NumPy, the package finds a library of another package by a path relative to its own."""
    site = f"lib/{VERSION}/site-packages"
    module = "import pathlib\nRATE = (pathlib.Path(__file__).parents[3] / 'librate.so').read_text()"
    info = {"METADATA": "Name: rates", "INSTALLER": "conda", "RECORD": "rates/__init__.py,,\nrates/fast.so,,"}
    files = {f"{site}/rates/__init__.py": module, f"{site}/rates/fast.so": ""}
    files |= {f"{site}/rates-1.0.dist-info/{name}": text for name, text in info.items()}
    packages = {
        "python": ([], {}),
        "rates": (["python >=3", "librate 1.*", "__glibc >=2.17"], files),
        "librate": ([], {"lib/librate.so.1": "19", "include/rate.h": ""}),
        "unused": ([], {"lib/libunused.so": ""}),
    }
    conda = Path(shutil.copytree(prefix, tmp_path / "conda", copy_function=os.link))
    for name, (depends, contents) in packages.items():
        record = {"name": name, "depends": depends, "files": [*contents, *["lib/librate.so"] * (name == "librate")]}
        write(conda, contents | {f"conda-meta/{name}-1.0.json": json.dumps(record)})
    (conda / "lib/librate.so").symlink_to("librate.so.1")
    # Debian's Python does not search site-packages by itself.
    script = f"""
        import coterie, os, sys
        sys.path.append(sys.prefix + "/{site}")
        import rates

        def describe():
            return rates.RATE, sorted(os.listdir(sys.prefix)), sorted(os.listdir(sys.prefix + "/lib"))

        with coterie.Executor(1, env={{"PYTHONPATH": ".coterie/prefix/{site}"}}) as pool:
            print(pool.submit(describe).result())
    """
    expected = "19", ["bin", "lib", "start-python"], ["librate.so", "librate.so.1", VERSION]
    assert run(local, conda, tmp_path / "project", script) == [str(expected)]
