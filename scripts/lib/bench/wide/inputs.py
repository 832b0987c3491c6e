"""Made-up input. Each call writes new content, so that a cluster cannot reuse an earlier upload."""

import functools
import os
import random
import shutil
import sysconfig
from pathlib import Path

import image_archive

HEADER = "id,day,user,item,score\n"
IMAGE = "bench:1"


@functools.cache
def table_rows(count: int) -> str:
    chance = random.Random(1)
    return "".join(f"{number},2024-05-{chance.randrange(1, 29):02},user{chance.randrange(9999)},/item/{chance.randrange(10**6)},{chance.random():.6f}\n"
                   for number in range(count))


def write_table(path: Path, megabytes: int, header: str = "", *, as_fasta: bool = False) -> None:
    """Whole blocks of 20,000 rows, of about a megabyte each."""
    block = table_rows(20_000)
    if as_fasta:
        block = "".join(">" + line.replace(",/item", "\n") for line in block.splitlines(keepends=True))
    with path.open("w") as file:
        file.write(header)
        for _ in range(megabytes):
            file.write(block.replace("user", "u" + os.urandom(3).hex()))


def write_tree(top: Path, count: int) -> None:
    """Files of 2 kB, in folders of a hundred."""
    shutil.rmtree(top, ignore_errors=True)
    for number in range(count):
        (folder := top / f"{number // 100:03}").mkdir(parents=True, exist_ok=True)
        (folder / f"{number % 100:02}.txt").write_text(os.urandom(1000).hex() + "\n")


def write_large_files(top: Path, megabytes: int) -> None:
    """Four incompressible files, with this size in all."""
    top.mkdir(exist_ok=True)
    for number in range(4):
        (top / f"{number}.bin").write_bytes(os.urandom(megabytes * 250_000))


def copy_project(top: Path, *, is_small: bool) -> None:
    """Real sources: Python's library with 1,400 files and 50 MB, or only its package `email`."""
    def links(folder: str, names: list[str]) -> list[str]:
        return [name for name in names if Path(folder, name).is_symlink()]

    if not top.exists():
        shutil.copytree(Path(sysconfig.get_path("stdlib"), "email" if is_small else ""), top, ignore=links)


def write_image(directory: Path, size: int) -> None:
    """Writes image.tar, with busybox and this many incompressible bytes."""
    (content := directory / "content").write_bytes(os.urandom(size))
    image_archive.write(directory / "image.tar", IMAGE, [(content, "content", 0o644), (shutil.which("busybox"), "busybox", 0o755)], {})
