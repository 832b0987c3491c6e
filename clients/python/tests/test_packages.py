"""The client's installed packages reach the nodes without an index."""

import os
import re
import sys
import tempfile
import warnings
from collections.abc import Iterator
from pathlib import Path

import pytest
from clusters import TIMEOUT, LocalCluster, until, write

import coterie


def install(directory: Path, name: str, files: dict[str, str], *requires: str, version: str = "1.0", tag: str = "any") -> None:
    info = f"{name}-{version}.dist-info"
    metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n" + "".join(f"Requires-Dist: {line}\n" for line in requires)
    files = files | {f"{info}/METADATA": metadata, f"{info}/WHEEL": f"Tag: py3-none-{tag}\n", f"{info}/RECORD": ""}
    write(directory / "site-packages", files | {f"{info}/RECORD": "".join(f"{place},,\n" for place in files)})


def test_calls_get_what_they_need_and_nothing_else(local: LocalCluster, tmp_path: Path) -> None:
    shop = """
import importlib.metadata, pathlib, space.tax
try:
    import speed
except ImportError:
    speed = None

def describe():
    return importlib.metadata.version("shop-kit"), (pathlib.Path(__file__).parent / "rate").read_text(), space.tax.RATE, bool(speed)

def export():
    try:
        import sheets
    except ImportError:
        return "slow"
    return sheets.NAME
"""
    install(tmp_path, "shop_kit", {"shop/__init__.py": shop, "shop/rate": "7"}, "Space.Tax[eu]>=1", "unused; extra == 'test'")
    install(tmp_path, "space_tax", {"space/tax.py": "RATE = 19"}, 'vat ; extra == "eu"')
    for name in ("speed", "sheets", "unused", "vat", "lazy", "asked"):
        install(tmp_path, name, {f"{name}.py": f"NAME = {name!r}"})
    write(tmp_path, {"own.py": "def name():\n    import lazy\n    return lazy.NAME"})
    script = """
        import logging, os, sys
        sys.path.append("site-packages")
        import coterie, own, shop
        logging.basicConfig(stream=sys.stdout, format="%(message)s")

        def shipped():
            return sorted(name.split("-")[0] for name in os.listdir(".coterie/site") if name.endswith("-1.0.dist-info"))

        with coterie.Executor(1, packages=["asked"]) as pool:
            print(pool.submit(lambda: (shop.describe(), own.name(), shipped())).result())
            print(pool.submit(shop.export).result())
    """
    assert local.script(tmp_path, script).splitlines() == [
        "(('1.0', '7', 19, True), 'lazy', ['asked', 'lazy', 'shop_kit', 'space_tax', 'speed', 'vat'])",
        "coterie: a call has imported sheets, so it starts again on new workers (pass packages=['sheets'] to ship it at once)",
        "sheets",
    ]


def test_numpy_arrives_with_its_libraries(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import coterie, numpy
        with coterie.Executor(1) as pool:
            print(pool.submit(numpy.linalg.solve, 2 * numpy.eye(2), [4, 6]).result())
    """
    with local.start_script(tmp_path, script) as process:
        output, errors = process.communicate(timeout=TIMEOUT)
    assert (process.returncode, output) == (0, "[2. 3.]\n"), errors
    # Workers that can see the virtual environment need no copy.
    assert re.fullmatch(r"(coterie: shipping \d+ MiB of packages: numpy\n)?", errors)


@pytest.fixture
def on_nodes() -> Iterator[Path]:
    """A folder that pods can read. Those of root have their own /tmp."""
    with tempfile.TemporaryDirectory(prefix="coterie-", dir="/opt" if os.geteuid() == 0 else None) as directory:
        os.chmod(directory, 0o755)
        yield Path(directory)


def test_a_nodes_own_version_is_replaced_or_named(local: LocalCluster, tmp_path: Path, on_nodes: Path) -> None:
    """No version is in the module itself."""
    install(tmp_path, "shop", {"shop.py": "RATE = 1"})
    install(on_nodes / "old", "shop", {"shop.py": "RATE = 0"}, version="0.9")
    install(on_nodes / "same", "shop", {"shop.py": "RATE = 1"})
    script = """
        import os, sys, warnings
        sys.path.append("site-packages")
        import coterie

        def rate():
            import shop
            return shop.RATE, ".coterie" in shop.__file__

        warnings.showwarning = lambda message, *_: print(str(message).partition(" ")[2])
        os.mkdir("node")
        with open("node/python", "w") as file:
            file.write(f'#!/bin/sh\\nexec python3.{sys.version_info[1]} "$@"')
        os.chmod("node/python", 0o755)
        for name, python in (("old", None), ("same", None), ("old", "./python")):
            with coterie.Executor(1, workdir="node", python=python, env={"PYTHONPATH": f"NODES/{name}/site-packages"}) as pool:
                print(pool.submit(rate).result())
    """
    assert local.script(tmp_path, script.replace("NODES", str(on_nodes))).splitlines() == [
        "(1, True)",
        "(1, False)",
        "has shop 0.9, and this process has 1.0; if that matters, pass requirements=['shop==1.0']",
        "(0, False)",
    ]


def test_one_error_has_all_requirements(local: LocalCluster, tmp_path: Path) -> None:
    install(tmp_path, "frames", {"frames.py": "import arrays"}, "arrays")
    install(tmp_path, "arrays", {"arrays.py": ""}, version="2.0", tag="manylinux_9_99_x86_64")
    install(tmp_path, "models", {"models.py": ""})
    script = """
        import sys
        sys.path.append("site-packages")
        import coterie

        def fit():
            import frames, models

        with coterie.Executor(1) as pool:
            print(pool.submit(fit).exception())
    """
    error = local.script(tmp_path, script)
    assert error.startswith("No module named 'arrays' on node") and "with glibc 9.99, and the node has cpython" in error
    assert error.endswith(": pass requirements=['arrays==2.0', 'frames==1.0', 'models==1.0'])\n")


def test_packages_must_be_installed_and_stand_alone(cluster: coterie.Cluster) -> None:
    with pytest.raises(ValueError, match="no-such-thing, which is not installed"):
        coterie.Executor(cluster=cluster, packages=["no-such-thing"])
    with pytest.raises(ValueError, match="cannot be combined"):
        coterie.Executor(cluster=cluster, packages=["numpy"], requirements=["numpy"])


@pytest.mark.parametrize("workers", [None, 1])
def test_nodes_with_another_python_are_left_out(workers: int | None, cluster: coterie.Cluster, tmp_path: Path) -> None:
    """A single worker is placed on another node at first."""
    real = f'exec python3.{sys.version_info[1]} "$@"'
    write(tmp_path, {"python": f'#!/bin/sh\n[ "$COTERIE_NODE" != "$FIT" ] || {real}\necho cpython 3.6\n'})
    (tmp_path / "python").chmod(0o755)
    with coterie.Executor(1, cluster=cluster) as pool:
        fit = "node1" if pool.submit(os.getenv, "COTERIE_NODE").result(TIMEOUT) != "node1" else "node2"
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        with coterie.Executor(workers, cluster=cluster, workdir=tmp_path, python="./python", env={"FIT": fit}) as pool:

            def has_warned() -> bool:
                assert set(pool.map(os.getenv, ["COTERIE_NODE"] * 20, timeout=TIMEOUT)) == {fit}
                return bool(caught or workers)

            until(has_warned)
    assert all("is left out: this client runs cpython 3." in str(warning.message) for warning in caught)


def test_a_second_run_neither_packs_nor_uploads_packages(local: LocalCluster, tmp_path: Path) -> None:
    """The script and its values differ each time. Then a package is edited in place, which its version does not show.

    The first run's job is deleted meanwhile, so a piece that a node reports may be gone when it is used. Here that always happens.
    """
    install(tmp_path, "big", {"big/__init__.py": "RATE = 1", "big/table": os.urandom(6 << 20).hex()})
    script = """
        import os, sys
        sys.path.append("site-packages")
        import big, coterie
        from coterie._shipping._packages import Selection
        from coterie._connection._transport import Transport

        sent, packed, call, tree = [], [], Transport.call, Selection.tree

        def count(self, method, path, body=b"", **options):
            sent.append((path, getattr(body, "size", None) or len(body)))
            answer = call(self, method, path, body, **options)
            return {{"known": [True] * len(answer["known"])}} if path.endswith("/known") and not packed else answer

        Transport.call, Selection.tree = count, lambda self: packed.append(self) or tree(self)
        with coterie.Executor(1) as pool:
            print(pool.submit(lambda noise: big.RATE, os.urandom(70_000)).result(), len(packed))
        print(sum(size for _, size in sent), sum(path == "/v1/gathers" for path, _ in sent))  # Run {}
    """
    first, second = (list(map(int, local.script(tmp_path, script.format(run)).split())) for run in (1, 2))
    assert first[:2] == [1, 1] and second[:2] == [1, 0] and second[2] <= first[2] / 40 and second[3] == 1
    write(tmp_path, {"site-packages/big/__init__.py": "RATE = 22"})
    assert local.script(tmp_path, script.format(3)).startswith("22 1\n")


@pytest.mark.parametrize("packages", [[], ["shop"]])
def test_a_second_run_does_not_upload_its_data(packages: list[str], local: LocalCluster, tmp_path: Path) -> None:
    """Then the file is edited without a change of its size or time."""
    install(tmp_path, "shop", {"shop.py": ""})
    model = tmp_path / "models/model.bin"
    model.parent.mkdir()
    model.write_bytes(b"a" + os.urandom(8 << 20))
    script = f"""
        import sys
        sys.path.append("site-packages")
        import coterie, coterie._connection._http

        def count(*args):
            for data in message(*args):
                sent.append(len(data))
                yield data

        sent, message, coterie._connection._http._message = [], coterie._connection._http._message, count
        with coterie.Executor(1, files=["models"], packages={packages}) as pool:
            print(pool.submit(lambda: open("models/model.bin", "rb").read(1).decode()).result())
        print(sum(sent))
    """
    jobs = local.json("gather", "list")["gathers"]
    first = local.script(tmp_path, script).split()
    assert first[0] == "a" and 1 < int(first[1]) / (8 << 20) < 1.25
    # The nodes have the content of deleted jobs for a while, so the upload alone does not show that a job keeps it.
    assert len(local.json("gather", "list")["gathers"]) == len(jobs) + 1 + len(packages)
    second = local.script(tmp_path, script).split()
    assert second[0] == "a" and int(second[1]) / (8 << 20) < 0.01
    status = model.stat()
    with model.open("r+b") as file:
        file.write(b"b")
    os.utime(model, ns=(status.st_atime_ns, status.st_mtime_ns))
    assert local.script(tmp_path, script).split()[0] == "b"
