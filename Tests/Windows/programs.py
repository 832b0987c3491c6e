"""What a user does with Python on Windows. It runs in an empty folder, with COTERIE_URL set. The argument is a folder with wheels for Linux."""
# ruff: noqa: E402

import os

os.environ["SET_EARLY"] = "yes"

import ast
import glob
import multiprocessing
import sys
import traceback
import zipfile
from pathlib import Path

import coterie

SECONDS = 240
PROGRAMS = []


def program(function):
    PROGRAMS.append(function)
    return function


def expect(actual, expected):
    assert actual == expected, f"{actual!r} is not {expected!r}"


def error_of(action):
    try:
        action()
    except Exception as error:
        return str(error)
    raise AssertionError("no error")


def create(name, data):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_bytes(data)


def contents(folder):
    return sorted(path.read_bytes() for path in Path(folder).rglob("*") if path.is_file())


def call(function, *arguments, **options):
    with coterie.Executor(1, **options) as pool:
        return pool.submit(function, *arguments).result(SECONDS)


def cube(number):
    return number**3


@program
def pools():
    import coterie.joblib
    import joblib

    expect(call(lambda: cube(2)), 8)
    expect(call(cube, 3, mp_context=multiprocessing.get_context("spawn")), 27)
    with coterie.Pool(1) as pool:
        expect(pool.map(cube, [1, 2]), [1, 8])
    with joblib.parallel_config(backend="coterie"):
        expect(joblib.Parallel()(map(joblib.delayed(cube), [4])), [64])


@program
def cached_maps():
    for _ in range(2):
        expect(coterie.connect().map(lambda name: (name, bool(__file__)), ["/tmp"], cache=True).values(), [("/tmp", True)])


@program
def large_values():
    data = os.urandom(20_000_000)
    assert call(bytes.swapcase, data) == data.swapcase()


@program
def own_and_pure_packages():
    create("lab/__init__.py", b"")
    create("lab/units/__init__.py", b"def kilo(n):\r\n    return 1000 * n\r\n")
    sys.path.insert(0, os.getcwd())
    import lab.units
    import tqdm

    expect(call(lab.units.kilo, 2), 2000)
    expect(call(lambda: tqdm.tqdm.format_interval(61)), "01:01")


@program
def native_packages():
    import numpy

    text = error_of(lambda: call(numpy.prod, numpy.arange(1, 5)))
    remedy = ast.literal_eval(text.partition("pass requirements=")[2].rstrip(")"))
    expect(call(numpy.prod, numpy.arange(1, 5), requirements=["--no-index", f"--find-links {sys.argv[1]}", *remedy]), 24)
    # Now the host has it.
    with zipfile.ZipFile(next(Path(sys.argv[1]).glob("numpy-*.whl"))) as wheel:
        wheel.extractall("/home/ada/.local/lib/python3.11/site-packages")
    expect(call(numpy.prod, numpy.arange(1, 5)), 24)


@program
def variables():
    expect(call(lambda: list(map(dict(os.environ).get, ["SET_EARLY", "INHERITED"]))), ["yes", None])


@program
def paths():
    expect(call(lambda path: (path.read_bytes(), path.parent), Path("reads/1.txt"), files=["reads"]), (b"1\r\n", Path("reads")))
    expect(call(Path.exists, Path("reads/1.txt"), files=["reads"], mp_context=multiprocessing.get_context("spawn")), True)
    join, module = os.path.join, os.path
    expect(call(lambda: (join("a", "b"), module.sep, os.path.sep)), ("a/b", "/", "/"))
    expect(call(os.listdir, "reads/..", files=["reads"], mp_context=multiprocessing.get_context("spawn")).count("reads"), 1)
    expect(call(lambda: open("1.txt", "rb").read(), workdir=os.path.abspath("reads")), b"1\r\n")


@program
def names_with_backslashes():
    names = sorted(glob.glob("reads/*"))
    expect(call(lambda: list(map(os.path.getsize, names)), files=["reads"]), [3, 3])
    expect(coterie.connect().submit('cat "$1"', args=[names[0], Path(names[1])], files=["reads"]).result(), "1\r\n2\r\n")
    expect(coterie.connect().submit('echo "$1"', shard_files=["reads\\*.txt"]).result(), "reads/1.txt\nreads/2.txt\n")


@program
def only_a_listing_that_misses_files_fails():
    for files, count in (([], 1), (["reads"], 0)):
        errors = []
        try:
            call(lambda: glob.glob("**/*.txt", recursive=True), files=files)
        except RuntimeError as error:
            errors.append(str(error))
        expect(sum("has listed files" in error for error in errors), count)


@program
def scripts_and_shared_folders():
    create("tools/hello", b"#!/bin/sh\necho hello\n")
    expect(coterie.connect().submit("./hello", workdir="tools", retries=0).result(), "hello\n")
    expect(coterie.connect().submit("pwd; umask", here=Path("/home/ada")).result(SECONDS), "/home/ada\n0022\n")
    expect(call(os.getcwd, here="/home/ada"), "/home/ada")
    assert "its path on the nodes" in error_of(lambda: call(os.getcwd, here=True))


@program
def returned_files():
    call(create, "deep/raw", b"\r\n\x1a\n", out="plain")
    expect(Path("plain/deep/raw").read_bytes(), b"\r\n\x1a\n")
    for problem, names in (("this disk takes", ["Actb", "ACTB"]), ("Windows cannot store", ["..\\up", "C:drive", "a:b", "NUL", "a.", "a"])):
        job = coterie.connect().submit('printf %s "$1" >"$COTERIE_OUT/$1"', args=names)
        top = Path(f"returned-{len(names)}")
        assert problem in error_of(lambda: job.save_files(top / "job"))  # noqa: B023
        assert problem in error_of(lambda: call(lambda: [create(name, name.encode()) for name in names], out=top / "calls"))  # noqa: B023
        expect([contents(folder) for folder in top.iterdir()], [sorted(name.encode() for name in names)] * 2)


@program
def queues_and_locks():
    with coterie.connect() as cluster:
        with cluster.lock("turn", timeout=SECONDS):
            cluster.queue("work").put("item")
        with cluster.queue("work").reserve(SECONDS) as item:
            expect(item.text, "item")


@program
def wrong_addresses():
    assert "ssh://HOST" in error_of(lambda: coterie.connect("unknown"))
    assert "Permission denied" in error_of(lambda: coterie.connect("ssh://bob@lab1"))


def main():
    failures = 0
    for number in (1, 2):
        create(f"reads/{number}.txt", b"%d\r\n" % number)
    for each in PROGRAMS:
        try:
            each()
            print("passed", each.__name__, flush=True)
        except Exception:
            failures += 1
            print("FAILED", each.__name__, traceback.format_exc(), flush=True)
    return failures


if __name__ == "__main__":
    sys.exit(main())
