"""What a worker gets of the user's code, files and packages."""

import inspect
import json
import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path
from typing import Any

import pytest
from clusters import CLIENT, TIMEOUT, LocalCluster, write

import coterie
from coterie._shipping._options import WorkerOptions
from coterie._shipping._requirements import Requirements


def write_wheel(directory: Path, name: str, code: str) -> Path:
    with zipfile.ZipFile(path := directory / f"{name}-0.1-py3-none-any.whl", "w") as wheel:
        wheel.writestr(f"{name}.py", code)
        wheel.writestr(f"{name}-0.1.dist-info/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 0.1\n")
        wheel.writestr(f"{name}-0.1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{name}-0.1.dist-info/RECORD", "")
    return path


def test_own_modules_and_main(local: LocalCluster, tmp_path: Path) -> None:
    files = {
        "shop/__init__.py": "from coterie import Executor",
        "shop/prices.py": "def gross(net):\n    import taxes\n    return net + taxes.RATE",
        "taxes.py": "RATE = 19",
        "other-place/late.py": "def answer():\n    return 42",
    }
    write(tmp_path, files)
    script = """
        import dataclasses, sys, coterie
        from shop import prices

        @dataclasses.dataclass
        class Order:
            total: int

        discount = None

        def load(value):
            global discount
            discount = value

        def order(net):
            return Order(prices.gross(net) - discount)

        pool = coterie.Executor(1, initializer=load, initargs=[4])
        print(list(pool.map(order, [100, 200])) == [Order(115), Order(215)])
        sys.path.append("other-place")
        import late
        print(pool.submit(late.answer).result())
        pool.submit(print, "the exit waits for this")
    """
    assert local.script(tmp_path, script) == "True\n42\nthe exit waits for this\n"


def test_requirements_and_workdir(cluster: coterie.Cluster, tmp_path: Path) -> None:
    """The wheel is another version of a package that this process has imported."""
    write_wheel(tmp_path, "pytest", "__version__ = '0.1'")
    write(tmp_path, {"requirements.txt": "# local\n--no-index\npytest-0.1-py3-none-any.whl\n", "project/data/a b.txt": "shipped"})
    with (
        pytest.warns(coterie.VersionWarning, match=f"has pytest 0.1, and this process has {pytest.__version__}"),
        coterie.Executor(1, cluster=cluster, requirements=tmp_path / "requirements.txt", workdir=tmp_path / "project") as pool,
    ):
        found = pool.submit(lambda: (__import__("pytest").__version__, Path("data/a b.txt").read_text()))
        assert found.result(TIMEOUT) == ("0.1", "shipped")


@pytest.mark.skipif(os.geteuid() != 0, reason="a node keeps setups only for pods with a file system of their own")
def test_pinned_requirements_are_installed_once(cluster: coterie.Cluster, tmp_path: Path) -> None:
    def installed_at() -> int:
        options: dict[str, Any] = {"on": {"kubernetes.io/hostname": "node1"}, "requirements": ["--no-index", wheel]}
        with coterie.Executor(1, cluster=cluster, **options) as pool:
            return pool.submit(lambda: os.stat(str(__import__("shop").__file__)).st_mtime_ns).result(TIMEOUT)

    wheel = write_wheel(tmp_path, "shop", "")
    assert installed_at() == installed_at()


def test_which_requirements_are_pinned() -> None:
    pinned = ["a==1.0", "b[x,y] == 2.0rc1+cpu ; python_version < '3.99'  # why", "c==1 \\", " --hash=sha256:00", "", "-f https://host/d"]
    unpinned = ["a", "a>=1", "a==1.*", "a @ https://host/a.whl", "git+https://host/a", "./a", "-e .", "-r more.txt", "-f wheels"]
    assert Requirements(pinned + unpinned).unpinned == unpinned


def test_here_runs_in_the_directory_and_writes_nothing_there(tmp_path: Path) -> None:
    """The script takes the place of a leaf. Modules find the files beside them, and an edit on the disk does not reach workers."""
    rates = "import pathlib\ndef rate():\n    return (pathlib.Path(__file__).parent / 'rate').read_text(), open('rate').read()"
    write(tmp_path, {"study/rates.py": rates, "study/rate": "7"})
    script = """
import os, pickle, subprocess, tarfile, rates
from coterie._files._archive import pack
from coterie._shipping._environment import Environment
from coterie._shipping._packing import PackedFunction
from coterie._protocol import FRAME, LEAF, Batch, decode_outcomes, decode_reply, encode

environment = Environment({"here": True, "gpus": 2}, returns_files=False)
function = PackedFunction(environment.packer, rates.rate)
tree = environment.tree(environment.snapshot(is_idle=True), environment.packages.selection(), ())
tarfile.open(fileobj=pack(tree)).extractall("../files")
open("rates.py", "w").close()
batch = encode(Batch([(function.definitions, function.function, function.call(((), {}))[0])], 1, None, 1000))
command, variables = f"{environment.fields['setup']} && cd ../study && {LEAF}", os.environ | {"COTERIE_FILES": os.path.abspath("../files")}
reply = subprocess.check_output(command, shell=True, input=FRAME.pack(len(batch)) + batch, env=variables)[FRAME.size :]
print(pickle.loads(decode_outcomes(decode_reply(reply).outcomes)[0].payload), sorted(os.listdir()))
print(environment.fields["here"] == os.getcwd(), environment.fields["gpus"])
"""
    command, variables = [sys.executable, "-B", "-c", script], {"PYTHONPATH": str(CLIENT / "src"), "PATH": os.defpath}
    output = subprocess.check_output(command, cwd=tmp_path / "study", env=variables, text=True, timeout=TIMEOUT)
    assert output == "('7', '7') ['rate', 'rates.py']\nTrue 2\n"


def test_options_are_checked_before_anything_starts(cluster: coterie.Cluster) -> None:
    with pytest.raises(ValueError, match="with here, calls read and write the directory itself"):
        coterie.Executor(cluster=cluster, here=True, out="results")
    with pytest.raises(TypeError, match="there is no option out"):
        cluster.map(abs, [1], out="results")  # type: ignore[call-arg]
    with pytest.raises(ValueError, match="a new version of 'numpy'"):
        cluster.map(abs, [1], cache=True, requirements=["numpy"])
    assert WorkerOptions.__optional_keys__ <= inspect.signature(coterie.Executor).parameters.keys()


def test_another_python_version_is_explained(cluster: coterie.Cluster, tmp_path: Path) -> None:
    write(tmp_path, {"old-python": "#!/bin/sh\necho cpython 3.6\n"})
    (tmp_path / "old-python").chmod(0o755)
    message = "this client runs cpython {}.{}, and the node has cpython 3.6".format(*sys.version_info)
    with coterie.Executor(1, cluster=cluster, workdir=tmp_path, python="./old-python") as pool:
        with pytest.raises(coterie.JobFailed, match=message):
            list(pool.map(abs, range(100), timeout=TIMEOUT))


def test_a_python_that_appears_after_the_setup_is_used(cluster: coterie.Cluster, tmp_path: Path) -> None:
    late = f'#!/bin/sh\n[ ! -e asked ] || exec python3.{sys.version_info[1]} "$@"\ntouch asked; echo cpython 3.6\n'
    write(tmp_path, {"python": late})
    (tmp_path / "python").chmod(0o755)
    with coterie.Executor(1, cluster=cluster, workdir=tmp_path, python="./python") as pool:
        assert pool.submit(abs, -1).result(TIMEOUT) == 1


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_installed_outside_the_checkout(source: str, local: LocalCluster, tmp_path: Path) -> None:
    def run(*words: str | Path) -> None:
        subprocess.run(words, cwd=tmp_path, check=True, timeout=TIMEOUT)

    def pip(action: str, *words: str | Path) -> None:
        run(sys.executable, "-m", "pip", "--isolated", action, "--quiet", "--no-index", "--no-deps", "--no-build-isolation", *words)

    if source == "wheel":
        pip("wheel", CLIENT)
        requirement = str(next(tmp_path.glob("coterie_client-*-py3-none-any.whl")))
    else:
        # Other test processes may be writing bytecode there.
        shutil.copytree(CLIENT, tmp_path / "repository/clients/python", ignore=shutil.ignore_patterns("__pycache__"))
        for words in (["init"], ["add", "."], ["-c", "user.name=test", "-c", "user.email=test@localhost", "commit", "--message=test"]):
            run("git", "-C", "repository", *words)
        requirement = f"git+file://{tmp_path}/repository#subdirectory=clients/python"
    pip("install", "--no-compile", "--target", "site-packages", requirement)
    script = """
        import coterie
        with coterie.Executor(1) as pool:
            print(coterie.__file__, coterie.__version__, pool.submit(lambda: 6 * 7).result())
    """
    version = local.json("version")["version"]
    assert local.script(tmp_path, script, tmp_path / "site-packages") == f"{tmp_path}/site-packages/coterie/__init__.py {version} 42\n"
    assert (tmp_path / "site-packages/coterie/py.typed").exists()


def test_plain_folders_editable_versions_and_pickles_of_the_scripts_classes(local: LocalCluster, tmp_path: Path) -> None:
    info = "site-packages/shop-1.2.dist-info"
    files = {
        "steps/clean.py": "tidy = str.strip",
        "project/src/shop/__init__.py": "from importlib.metadata import version\nVERSION = version('shop')",
        f"{info}/METADATA": "Name: shop\nVersion: 1.2\n",
        f"{info}/RECORD": "__editable__.shop-1.2.pth,,\n",
        f"{info}/direct_url.json": json.dumps({"url": (tmp_path / "project").as_uri(), "dir_info": {"editable": True}}),
    }
    write(tmp_path, files)
    script = """
        import coterie, pickle, sys
        sys.path += ["site-packages", "project/src"]
        import shop

        class Batch: pass
        class Given: pass

        def main(given):
            from steps.clean import tidy
            return tidy(" a "), shop.VERSION, pickle.dumps([Batch, type(given), main])

        with coterie.Executor(1) as pool:
            text, version, data = pool.submit(main, Given()).result()
        print(text, version, pickle.loads(data) == [Batch, Given, main])
    """
    assert local.script(tmp_path, script) == "a 1.2 True\n"
