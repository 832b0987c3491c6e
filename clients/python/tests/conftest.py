import os
import shutil
import sysconfig
import tempfile
from collections.abc import Iterator

import pytest
from clusters import LocalCluster, local_cluster

import coterie


@pytest.fixture(scope="session", autouse=True)
def own_folders(tmp_path_factory: pytest.TempPathFactory) -> None:
    os.environ["XDG_CACHE_HOME"] = str(tmp_path_factory.mktemp("cache"))
    os.environ["XDG_STATE_HOME"] = str(tmp_path_factory.mktemp("state"))


@pytest.fixture(scope="session")
def local() -> Iterator[LocalCluster]:
    with local_cluster() as cluster:
        yield cluster


@pytest.fixture(scope="session")
def cluster(local: LocalCluster) -> Iterator[coterie.Cluster]:
    with local.connect() as cluster:
        yield cluster


@pytest.fixture(scope="session")
def pool(cluster: coterie.Cluster) -> Iterator[coterie.Executor]:
    with coterie.Executor(2, cluster=cluster) as pool:
        yield pool


@pytest.fixture(scope="session")
def installed() -> Iterator[dict[str, str]]:
    """Stands for scikit-learn and Dask on the nodes. Root's pods cannot read its home, and an installation for each worker is slow."""

    def link_or_copy(source: str, target: str) -> None:
        try:
            os.link(source, target)
        except OSError:
            shutil.copy2(source, target)

    if os.geteuid() != 0:
        yield {}  # An ordinary user's workers find this virtual environment by themselves.
        return
    # A pod has its own /tmp and /var/tmp.
    with tempfile.TemporaryDirectory(prefix="coterie-", dir="/opt") as directory:
        unused = shutil.ignore_patterns("tests", "pip", "setuptools", "pygments", "_pytest", "IPython", "jedi", "snakemake*", "pulp")
        shutil.copytree(sysconfig.get_path("platlib"), directory, ignore=unused, copy_function=link_or_copy, dirs_exist_ok=True)
        yield {"PYTHONPATH": directory}
