"""Coterie as process 1 of a container, as on Kubernetes."""

import os
import signal
from pathlib import Path

from cluster import TIMEOUT, until


def test_a_queue_worker_reaps_orphans_and_passes_on_signals_and_its_exit_code(new_cluster):
    with new_cluster(1) as cluster:
        cluster.client().run("queue", "put", "jobs", stdin="job")
        contained, reaped = cluster.client(), cluster.directory / "reaped"
        contained.program[:0] = ["unshare", "--pid", "--kill-child", "--mount-proc"]
        contained.run("work", "--no-such-option", code=2)
        script = f"orphan=$(sleep 0.1 & echo $!); while [ -e /proc/$orphan ]; do sleep 0.1; done; touch {reaped}"
        container = contained.start("worker", "work", "jobs", "--", "sh", "-c", script)
        until("the orphan is reaped", reaped.exists, 60)
        os.kill(int(Path(f"/proc/{container.pid}/task/{container.pid}/children").read_text()), signal.SIGTERM)
        assert container.wait(TIMEOUT) == 0
