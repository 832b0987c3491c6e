"""The umask in the request for a job with `here`."""

import os
from collections.abc import Iterator, Mapping

import pytest

from coterie import CoterieError, JobWarning
from coterie._files import _here


@pytest.fixture(autouse=True)
def private_files() -> Iterator[None]:
    earlier = os.umask(0o077)
    yield
    os.umask(earlier)


def test_only_a_job_here_gets_the_umask() -> None:
    assert _here.with_umask(dict, {"here": "/a"}) == {"here": "/a", "hereUmask": 0o077}
    assert _here.with_umask(dict, {"leaf": "true"}) == {"leaf": "true"}


def test_an_earlier_release_runs_the_job_with_a_warning() -> None:
    def earlier_console(body: Mapping[str, object]) -> Mapping[str, object]:
        if "hereUmask" in body:
            raise CoterieError("badInput", "unknown field hereUmask")
        return body

    with pytest.warns(JobWarning, match="not your 077"):
        assert _here.with_umask(earlier_console, {"here": "/a"}) == {"here": "/a"}
