from collections.abc import Iterator

import pytest
from clusters import LocalCluster, local_cluster

import coterie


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
