"""What a worker gets of the user's code, files and packages."""

import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from clusters import CLIENT, TIMEOUT, LocalCluster, write

import coterie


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
    with zipfile.ZipFile(tmp_path / "pytest-0.1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("pytest.py", "__version__ = '0.1'")
        wheel.writestr("pytest-0.1.dist-info/METADATA", "Metadata-Version: 2.1\nName: pytest\nVersion: 0.1\n")
        wheel.writestr("pytest-0.1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr("pytest-0.1.dist-info/RECORD", "")
    write(tmp_path, {"requirements.txt": "# local\n--no-index\npytest-0.1-py3-none-any.whl\n", "project/data/a b.txt": "shipped"})
    with (
        pytest.warns(coterie.VersionWarning, match=f"has pytest 0.1, and this process has {pytest.__version__}"),
        coterie.Executor(1, cluster=cluster, requirements=tmp_path / "requirements.txt", workdir=tmp_path / "project") as pool,
    ):
        found = pool.submit(lambda: (__import__("pytest").__version__, Path("data/a b.txt").read_text()))
        assert found.result(TIMEOUT) == ("0.1", "shipped")


def test_another_python_version_is_explained(cluster: coterie.Cluster, tmp_path: Path) -> None:
    write(tmp_path, {"old-python": "#!/bin/sh\necho cpython 3.6\n"})
    (tmp_path / "old-python").chmod(0o755)
    message = "this client runs cpython {}.{}, and the node has cpython 3.6".format(*sys.version_info)
    with coterie.Executor(1, cluster=cluster, workdir=tmp_path, python="./old-python") as pool:
        with pytest.raises(coterie.JobFailed, match=message):
            list(pool.map(abs, range(100), timeout=TIMEOUT))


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
        shutil.copytree(CLIENT, tmp_path / "repository/clients/python")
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
