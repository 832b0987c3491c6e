"""A stream worker reserves quick jobs ahead. Those that it has not started come to no harm, whatever happens to it."""

import signal
import sys

import pytest
import releases
from cluster import TIMEOUT, until

#: Logs each job and answers it. A job that is a word is obeyed first.
PROGRAM = """
import os, signal, sys, time
for line in sys.stdin:
    job = line.strip()
    with open("ran", "a") as log:
        log.write(line)
    if job.startswith("SIG") and not os.path.exists("go"):
        while not os.path.exists("worker"):
            time.sleep(0.01)
        os.kill(int(os.readlink("worker/pid")), signal.Signals[job])
    if job == "crash":
        sys.exit(1)
    while not job.isdigit() and not os.path.exists("go"):
        time.sleep(0.01)
    print(job, flush=True)
"""
WORK = ["work", "t", "--workdir", ".", "--stream", "lines"]
COMMAND = ["--", sys.executable, "-c", PROGRAM]
BEFORE, AFTER = [str(number) for number in range(300)], [str(number) for number in range(300, 600)]


def fill(client, jobs, *flags):
    """A single lost attempt buries one of these jobs."""
    client.run("queue", "set", "t", "max-attempts=1")
    client.run("queue", "put", "t", "--lines", *flags, stdin="\n".join(jobs) + "\n")


def start_worker(cluster):
    worker = cluster.client().start("work", *WORK, *COMMAND)
    cluster.cleanup.callback(worker.kill)
    (cluster.directory / "new").mkdir()
    (cluster.directory / "new/pid").symlink_to(str(worker.pid))
    (cluster.directory / "new").rename(cluster.directory / "worker")
    return worker


def ran(cluster):
    return (cluster.directory / "ran").read_text().split()


def count(client, state):
    return client.json("queue", "stats", "t")[f"current-jobs-{state}"]


def unstarted(client):
    """The jobs of AFTER."""
    return [job for job in client.json("queue", "jobs", "t", "--limit", "1000")["jobs"] if job["id"] > len(BEFORE) + 1]


def are_unharmed(client):
    return [(job["state"], job["attempts"], job["failure"]) for job in unstarted(client)] == [("ready", 0, None)] * len(AFTER)


@pytest.mark.parametrize("concurrency", [1, 3])
def test_quick_jobs_share_commits_and_each_runs_once(new_cluster, concurrency):
    with new_cluster() as cluster:
        client, jobs = cluster.client(), [str(number) for number in range(2000)]
        cluster.await_level()
        fill(client, jobs[:-1])
        last = client.run("queue", "put", "t", "--keep-result", stdin=jobs[-1] + "\n").strip()
        before = client.json("status")["commitIndex"]
        done = client.attempt(*WORK, "--until-empty", "--concurrency", str(concurrency), *COMMAND)
        assert done.stderr.endswith("2000 jobs done\n") and "worker:" not in done.stderr
        assert client.json("status")["commitIndex"] - before < len(jobs) / 4
        assert (ran(cluster) if concurrency == 1 else sorted(ran(cluster), key=int)) == jobs
        assert client.run("queue", "result", last) == jobs[-1] + "\n"


def test_a_slow_job_keeps_no_other_from_the_next_worker(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        fill(client, [*BEFORE, "slow", *AFTER])
        worker = start_worker(cluster)
        until("only the slow job is reserved", lambda: ran(cluster)[-1:] == ["slow"] and count(client, "reserved") == 1)
        assert are_unharmed(client)
        client.run(*WORK, "--until-empty", *COMMAND)
        assert ran(cluster) == [*BEFORE, "slow", *AFTER]
        (cluster.directory / "go").touch()
        worker.terminate()
        assert worker.wait(TIMEOUT) == 0 and count(client, "buried") == count(client, "ready") == 0


def test_a_crash_fails_only_its_own_job(new_cluster):
    with new_cluster(1) as cluster:
        client = cluster.client()
        fill(client, [*BEFORE, "crash", *AFTER])
        assert client.attempt(*WORK, "--until-empty", *COMMAND).stderr.endswith("600 jobs done, 1 buried\n")
        assert sorted(ran(cluster)) == sorted([*BEFORE, "crash", *AFTER])


@pytest.mark.parametrize("name", ["SIGTERM", "SIGKILL", "SIGSTOP"])
def test_jobs_that_have_not_started_outlast_their_worker(new_cluster, name):
    with new_cluster(1) as cluster:
        client = cluster.client()
        fill(client, [*BEFORE, name, *AFTER], "--ttr", "3s")
        worker = start_worker(cluster)
        until("the worker has its signal", lambda: name in ran(cluster))
        until("the jobs are back", lambda: count(client, "reserved") <= 1 and are_unharmed(client))
        (cluster.directory / "go").touch()
        if name == "SIGSTOP":
            worker.send_signal(signal.SIGCONT)
            until("the worker has gone on", lambda: set(AFTER) <= set(ran(cluster)))
            assert sorted(job for job in ran(cluster) if job in AFTER) == AFTER
        else:
            worker.wait(TIMEOUT)
            assert are_unharmed(client) and ran(cluster) == [*BEFORE, name]


@pytest.mark.long
@pytest.mark.deadline(releases.BUILD_TIMEOUT)
def test_a_cluster_of_the_previous_release_hands_out_one_job_at_a_time(new_cluster, programs, previous_programs):
    with new_cluster(1, programs=previous_programs) as cluster:
        client = cluster.client()
        fill(client, BEFORE)
        client.program = [str(programs / "coterie")]
        done = client.attempt(*WORK, "--until-empty", *COMMAND)
        assert done.stderr.endswith("300 jobs done\n") and "worker:" not in done.stderr


def test_a_worker_with_an_idle_place_gives_its_job_back_unharmed(new_cluster):
    """The request of the idle place must not get the job that the busy one gives back."""
    with new_cluster(1) as cluster:
        client = cluster.client()
        fill(client, ["slow"])
        for _ in range(5):
            (cluster.directory / "ran").unlink(missing_ok=True)
            with client.running("work", *WORK, "--concurrency", "2", "--grace", "300ms", *COMMAND) as worker:
                until("the job runs", (cluster.directory / "ran").exists)
                worker.terminate()
                worker.wait(TIMEOUT)
            [job] = client.json("queue", "jobs", "t")["jobs"]
            assert (job["state"], job["attempts"]) == ("ready", 0) and "because its worker was stopped" in job["failure"]["reason"]
        assert (cluster.directory / "work.log").read_text().count(" 1 given back") == 5
