"""A voter whose wall clock is wrong is listed, and starts nothing early when it leads."""

import signal
import time
from pathlib import Path

from checks.lasting_cluster import THIRD, VICTIM, LastingCluster, listed
from checks.lasting_load import Queue
from checks.lasting_trial import NAMING
from checks.lasting_watch import Gate, watch
from cluster import TIMEOUT, Failure
from host_faults import clock_environment, set_clock

HOUR = 3600
#: No event tells that a leader will not act, so each gets this long.
LEADING_SECONDS = 8


def add_cron_jobs(cluster: LastingCluster) -> None:
    """A fast clock has passed the hour of the first. The step from a slow clock to a right one passes that of the second."""
    pod = {"restartPolicy": "Never", "containers": [{"name": "run", "image": "localhost/host", "command": ["true"]}]}
    for name, hours in (("later", 3), ("earlier", -2)):
        schedule = f"0 {time.gmtime(time.time() + hours * HOUR).tm_hour} * * *"
        cluster.apply("batch/v1", "CronJob", name, {"schedule": schedule, "jobTemplate": {"spec": {"template": {"spec": pod}}}})


def wrong_clock(programs: Path, hours: int) -> str:
    cluster = LastingCluster(programs)
    cluster[VICTIM].environment |= clock_environment(cluster.directory / "clock")
    set_clock(cluster.directory / "clock", hours * HOUR)
    with cluster:
        cluster.lead(THIRD)
        add_cron_jobs(cluster)
        queue = Queue(cluster, seconds=TIMEOUT)
        delayed = queue.put(THIRD, delay=HOUR)
        named = Gate("named", lambda: [item["object"]["name"] for item in listed(cluster.status(), "wrongClock")] == [VICTIM], NAMING)
        misses = watch([named], 0)
        first_seen: dict[str, str] = {}

        def pass_leadership(moment: str) -> None:
            for leader in (VICTIM, THIRD):
                cluster.lead(leader)
                time.sleep(LEADING_SECONDS)
                if cluster[THIRD].client.json("get", "jobs")["items"]:
                    first_seen.setdefault("a CronJob started", f"under {leader} {moment}")
                if "state: delayed" not in queue.ask(THIRD, f"stats-job {delayed}", "OK")[-1]:
                    first_seen.setdefault("the delay ended", f"under {leader} {moment}")

        pass_leadership("before the restart")
        cluster.kill([VICTIM], signal.SIGTERM)
        cluster.start([VICTIM])
        pass_leadership("after the restart")
        if misses := misses + [f"{what} {when}" for what, when in first_seen.items()]:
            raise Failure(f"{'; '.join(misses)} | {named}")
        return f"{named}; no CronJob started, and the delay held"
