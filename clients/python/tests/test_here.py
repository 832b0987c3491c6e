"""The umask in the request for a job with `here`."""

import os
from collections.abc import Iterator

import pytest

from coterie._files import _here


@pytest.fixture(autouse=True)
def private_files() -> Iterator[None]:
    earlier = os.umask(0o077)
    yield
    os.umask(earlier)


def test_only_a_job_here_gets_the_umask() -> None:
    assert _here.umask_field({"here": "/a"}) == {"hereUmask": 0o077}
    assert _here.umask_field({"leaf": "true"}) == {}
