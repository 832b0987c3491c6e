"""The scratch directories of queue workers that were killed."""

import os
import shlex
from pathlib import Path

import pytest
from cluster import TIMEOUT, until

NOBODY = 65534


@pytest.mark.parametrize("flags", [[], ["--stream", "lines"]], ids=["command", "stream"])
def test_a_new_worker_removes_only_the_directories_of_its_users_dead_workers(new_cluster, flags):
    with new_cluster(1) as cluster:
        client = cluster.client()
        parent = cluster.directory / "scratch"
        parent.mkdir()
        client.environment["TMPDIR"] = str(parent)

        def work(name):
            """Starts a worker with a job that never ends. Returns it with the job's directory."""
            told = cluster.directory / f"{name}.directory"
            client.run("queue", "put", name, stdin="job\n")
            script = f"flock . touch file; pwd >{shlex.quote(str(told))}; exec sleep infinity"
            worker = client.start(name, "work", name, *flags, "--", "sh", "-c", script)
            cluster.cleanup.callback(worker.kill)
            return worker, Path(until(f"{name} has its job", lambda: told.read_text().strip()))

        (_, living), (first, abandoned), (second, foreign) = map(work, ["living", "killed", "foreign"])
        for worker in (first, second):
            worker.kill()
            worker.wait(TIMEOUT)
        os.chown(foreign, NOBODY, NOBODY)
        of_earlier_release, of_other_host, link = parent / "coterie-work-abcdef", parent / "coterie-work-00000000-abcdef", Path(f"{str(living)[:-6]}linked")
        for directory in (of_earlier_release, of_other_host):
            directory.mkdir()
            (directory / "file").touch()
        link.symlink_to(of_other_host)

        _, new = work("new")
        assert not abandoned.exists()
        assert {path.parent for path in parent.glob("*/file")} == {living, foreign, of_earlier_release, of_other_host, link, new}
