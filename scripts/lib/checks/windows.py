"""Runs everyday programs with conda-forge's Python for Windows under wine, against a cluster at an ssh:// address.

Needs root, micromamba and a network. It takes about a minute. The programs are in Tests/Windows, and cover pools, packages, variables,
paths, scripts and returned files. The ssh client is that of Linux, behind a stand-in for ssh.exe.
"""

import contextlib
import io
import shutil
import subprocess
import zipfile
from collections.abc import Iterator
from pathlib import Path

from cluster import REPOSITORY, Failure, install_packages, new_parser, note, require_root, until, workspace
from ssh_lab import Host, install_programs, lab

SOURCES = REPOSITORY / "Tests/Windows"
#: Debian 12's wine lacks functions that NumPy 2 needs.
NUMPY = "numpy==1.26.4"
PACKAGES = [NUMPY, "joblib==1.6.0", "tqdm==4.70.2"]
DOWNLOAD_SECONDS = 900
PROGRAM_SECONDS = 1200
WINE = "env WINEDEBUG=-all 'WINEPATH=Z:\\home\\windows\\ssh' PYTHONUTF8=1 COTERIE_URL=ssh://lab1 INHERITED=secret wine /home/windows/python/python.exe"


def download(folder: Path) -> None:
    """Fills the folder with Python, its packages and the client, `ssh.exe`, and NumPy's wheel for the nodes."""
    subprocess.run(["python3", "-m", "venv", tools := folder.parent / "pip"], check=True, timeout=DOWNLOAD_SECONDS)
    python, pip = folder / "python", [str(tools / "bin/pip"), "--quiet", "--disable-pip-version-check"]
    packages = [*(REPOSITORY / "clients/python/pinned.txt").read_text().split(), *PACKAGES]
    wheels = ["--python-version", "3.11", "--only-binary", ":all:", "--platform"]
    for words in (
        ["micromamba", "create", "--yes", "--quiet", "--prefix", str(python), "--platform", "win-64", "--channel", "conda-forge", "python=3.11"],
        [*pip, "install", "--target", str(python / "Lib/site-packages"), *wheels, "win_amd64", *packages],
        [*pip, "download", "--dest", str(folder / "wheels"), *wheels, "manylinux2014_x86_64", NUMPY],
    ):
        subprocess.run(words, check=True, timeout=DOWNLOAD_SECONDS)
    # pip's launcher runs the archive at its end, with the interpreter that precedes that.
    launcher = next(python.rglob("distlib/t64.exe")).read_bytes()
    # micromamba puts pip where it would be on Linux, and wine would take that folder for `Lib`.
    shutil.rmtree(python / "lib")
    shutil.copytree(REPOSITORY / "clients/python/src/coterie", python / "Lib/site-packages/coterie")
    with zipfile.ZipFile(archive := io.BytesIO(), "w") as files:
        files.write(SOURCES / "ssh_bridge.py", "__main__.py")
    (folder / "ssh").mkdir()
    (folder / "ssh/ssh.exe").write_bytes(launcher + b"#!Z:\\home\\windows\\python\\python.exe -IS\n" + archive.getvalue())


@contextlib.contextmanager
def laptop(programs: Path) -> Iterator[Host]:
    """A machine on which `WINE` reaches a cluster that was started on its host."""
    with workspace() as downloads:
        download(downloads / "windows")
        with lab({"desk": None, "lab1": None}) as (home, (desk, host)):
            shutil.move(downloads / "windows", home)
            shutil.copytree(SOURCES, home / "windows/sources")
            install_programs(programs, home)
            host.run("coterie up --detach --hosts lab1 --cores 4 --like-ssh")
            desk.run("python3 /home/windows/sources/ssh_bridge.py serve </dev/null &>/tmp/bridge.log &")
            until("the bridge listens", lambda: desk.run("ss --no-header --listening --tcp sport = 2022"))
            yield desk


def main() -> None:
    programs: Path = new_parser(__doc__).parse_args().binaries
    require_root()
    if not shutil.which("micromamba"):
        raise Failure("micromamba is not on the PATH (it installs Python for Windows from conda-forge)")
    install_packages("windows")
    with laptop(programs) as desk:
        # Wine's Python cannot use a file or /dev/null as a standard stream.
        line = f"mkdir /tmp/project && cd /tmp/project && cp /home/windows/sources/programs.py . && : | {WINE} programs.py /home/windows/wheels 2>&1 | cat"
        if subprocess.run(desk.words(f"set -o pipefail; {line}", "ada"), timeout=PROGRAM_SECONDS, check=False).returncode:
            raise Failure("programs have failed under wine")
        note("✔ all programs work under wine")
