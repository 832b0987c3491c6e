"""What becomes of a job when its worker fails, stops or goes straight on to the next."""

import dataclasses
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from clusters import TIMEOUT, LocalCluster, until

import coterie
from coterie._connection._transport import Transport
from coterie._reservations import _ahead
from coterie._reservations._failure import default_backoff


@pytest.fixture
def queue(cluster: coterie.Cluster, request: pytest.FixtureRequest) -> coterie.Queue:
    return cluster.queue("".join(letter if letter.isalnum() else "_" for letter in request.node.name))


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """The bodies of all requests. A loop counts as prompt however slow this machine is."""
    bodies: list[Any] = []
    call = Transport.call

    def record(transport: Transport, method: str, path: str, body: Any = b"", **options: Any) -> Any:
        if path != "/v1/members":
            bodies.append(body)
        return call(transport, method, path, body, **options)

    monkeypatch.setattr(Transport, "call", record)
    monkeypatch.setattr(_ahead, "_WAIT_SECONDS", TIMEOUT)
    return bodies


def listed(local: LocalCluster, queue: coterie.Queue) -> list[Any]:
    return list(local.json("queue", "jobs", queue.name)["jobs"])


def states(local: LocalCluster, queue: coterie.Queue) -> list[tuple[str, int]]:
    return [(job["state"], job["attempts"]) for job in listed(local, queue)]


def finish(jobs: Iterator[coterie.Reservation], count: int) -> None:
    for _ in range(count):
        next(jobs).done()


def test_an_exception_is_stored_with_its_job(queue: coterie.Queue, local: LocalCluster) -> None:
    local.run("queue", "set", queue.name, "max-attempts=1")
    id = queue.put("secret", priority=7)
    with pytest.raises(ValueError), queue.reserve(0) as job:
        raise ValueError(f"no customer {job.text} \udcff" + "é" * 5000)
    (buried,) = queue.buried()
    assert buried == queue.peek(id)
    assert (buried.id, buried.text, buried.priority, buried.reason) == (id, "secret", 7, "the worker raised ValueError")
    assert "in test_an_exception_is_stored_with_its_job" in buried.error and "ValueError: no customer secret" in buried.error
    assert local.json("queue", "peek", str(id))["failure"]["standardError"] == buried.error
    assert "secret" not in local.run("queue", "jobs", queue.name)


def test_burying_in_an_except_block_stores_only_the_jobs_own_exception(queue: coterie.Queue) -> None:
    queue.put_many(["own", "unrelated"])
    with queue.reserve(0) as job:
        try:
            int(job.text)
        except ValueError:
            job.bury()
            queue.reserve(0).bury()
    assert [job.reason for job in queue.buried()] == ["the worker raised ValueError", None]


@pytest.mark.parametrize(("backoff", "seconds"), [("", 1), ("1h", 3600)])
def test_a_failed_job_waits_for_the_queues_backoff(queue: coterie.Queue, local: LocalCluster, backoff: str, seconds: int) -> None:
    local.run("queue", "set", queue.name, f"backoff={backoff}")
    id = queue.put("work")
    with pytest.raises(SystemExit), queue.reserve(0):
        sys.exit(1)
    if backoff:
        assert (seconds - TIMEOUT) * 1000 < listed(local, queue)[0]["leftMilliseconds"] <= seconds * 1000
    else:
        assert local.json("queue", "stats", "--job", str(id))["delay"] == seconds
        assert [default_backoff(attempts) for attempts in (1, 2, 3, 9, 10, 1000)] == [1, 2, 4, 256, 300, 300]


@pytest.mark.parametrize("stop", [KeyboardInterrupt(), SystemExit()], ids=repr)
def test_a_worker_that_stops_uses_no_attempt(queue: coterie.Queue, local: LocalCluster, stop: BaseException) -> None:
    queue.put("work")
    with pytest.raises(type(stop)), queue.reserve(0):
        raise stop
    assert states(local, queue) == [("ready", 0)]


def test_only_buried_jobs_are_retried(queue: coterie.Queue, cluster: coterie.Cluster) -> None:
    assert (dataclasses.astuple(queue.counts()), queue.buried(), queue.retry()) == ((0, 0, 0, 0), [], 0)
    ids, scheduled = queue.put_many(["a", "b", "c"]), queue.put("tomorrow", delay=86400)
    for job in queue.jobs(0):
        job.bury()
    assert queue.counts() == coterie.QueueCounts(ready=0, reserved=0, delayed=1, buried=3)
    for use in (cluster.queue("another").retry, cluster.queue("another").peek):
        with pytest.raises(coterie.CoterieError, match="has no job"):
            use(ids[0])
    with pytest.raises(coterie.CoterieError, match="is not buried"):
        queue.retry(scheduled)
    assert (queue.retry(ids[1]), [job.text for job in queue.buried()]) == (1, ["a", "c"])
    assert (queue.retry(), queue.retry()) == (2, 0)
    assert queue.counts() == coterie.QueueCounts(ready=3, reserved=0, delayed=1, buried=0)


def test_more_buried_jobs_are_retried_than_fit_a_request(queue: coterie.Queue, cluster: coterie.Cluster) -> None:
    for _ in range(2):
        queue.put_many(["job"] * 1000)
        jobs = cluster._transport.call("POST", f"/v1/queues/{queue.name}/reserve", {"count": 1000})["jobs"]
        burials = [{"id": job["id"], "lease": job["lease"], "action": "bury"} for job in jobs]
        cluster._transport.call("POST", "/v1/reservations", {"jobs": burials})
    assert (queue.retry(), queue.counts().ready) == (2000, 2000)


def test_one_request_ends_a_job_and_takes_the_next(queue: coterie.Queue, requests: list[Any]) -> None:
    ids, seen = queue.put_many(["job"] * 50), []
    requests.clear()
    for job in queue.jobs(0):
        with job:
            seen.append((job.id, job.attempts))
    assert seen == [(id, 1) for id in ids]
    # The first two jobs, and the end of the queue, need a request of their own.
    assert len(requests) == 50 + 3


@pytest.mark.parametrize("how", ["break", "exception", "close", "counts", "dawdle"])
def test_the_next_job_returns_without_a_trace(
    queue: coterie.Queue, local: LocalCluster, requests: list[Any], monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    ids = queue.put_many(["job"] * 4, ttr=3600)
    with local.connect() as own:
        jobs = own.queue(queue.name).jobs(0)
        if how in ("break", "exception"):
            with pytest.raises(ZeroDivisionError):
                for job in own.queue(queue.name).jobs(0):
                    job.done()
                    if job.id == ids[1] and (how == "break" or 1 / 0):
                        break
                raise ZeroDivisionError
        else:
            finish(jobs, 1)
            second = next(jobs)
            if how == "dawdle":
                monkeypatch.setattr(_ahead, "_WAIT_SECONDS", 0.1)
            second.done()
        assert any("next" in body for body in requests if body)
        if how == "counts":
            assert queue.counts().ready == 2
        elif how == "dawdle":
            until(lambda: states(local, queue) == [("ready", 0)] * 2)
        elif how == "close":
            own.close()
        assert states(local, queue) == [("ready", 0)] * 2
        assert [(job.id, job.attempts) for job in queue.jobs(0)] == [(id, 1) for id in ids[2:]]


def test_a_lost_lease_is_raised_by_its_own_block(queue: coterie.Queue, local: LocalCluster, requests: list[Any]) -> None:
    ids, lost = queue.put_many(["job"] * 4), []
    for job in queue.jobs(0):
        try:
            with job:
                if job.id == ids[2]:
                    local.run("queue", "cancel", str(job.id))
        except coterie.LeaseLost:
            lost.append(job.id)
    assert (lost, states(local, queue)) == ([ids[2]], [])


WORKERS = {
    "main": "work()",
    # The idle threads must not get the job that is given back.
    "threads": "for _ in range(3): threading.Thread(target=work).start()",
    "own_handler": "signal.signal(signal.SIGTERM, lambda *_: sys.exit()); work()",
}


@pytest.mark.parametrize("worker", WORKERS)
def test_sigterm_gives_the_job_back(queue: coterie.Queue, local: LocalCluster, tmp_path: Path, worker: str) -> None:
    script = f"""
        import signal, sys, threading, coterie
        queue = coterie.connect().queue({queue.name!r})

        def work():
            for job in queue.jobs():
                with job:
                    print("working", flush=True)
                    threading.Event().wait()

        {WORKERS[worker]}
        threading.Event().wait()
    """
    queue.put("work", ttr=3600)
    with local.start_script(tmp_path, script) as process:
        assert process.stdout and process.stdout.readline() == "working\n"
        process.terminate()
        assert process.communicate(timeout=TIMEOUT) == ("", "")
        assert process.returncode == (0 if worker == "own_handler" else -signal.SIGTERM)
    until(lambda: states(local, queue)[0][0] != "delayed")
    assert states(local, queue) == [("ready", 0)]


def test_sigterm_ends_an_idle_worker_and_spares_a_handler_that_finishes(queue: coterie.Queue, local: LocalCluster, tmp_path: Path) -> None:
    script = f"""
        import signal, coterie
        signal.signal(signal.SIGTERM, lambda *_: print("noted", flush=True))
        queue = coterie.connect().queue({queue.name!r})
        with queue.reserve():
            signal.raise_signal(signal.SIGTERM)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        queue.reserve()
    """
    queue.put("work")
    with local.start_script(tmp_path, script) as process:
        until(lambda: any(tube["name"] == queue.name and tube["waiting"] for tube in local.json("queue", "list")["tubes"]))
        process.terminate()
        assert (process.communicate(timeout=TIMEOUT), process.returncode) == (("noted\n", ""), -signal.SIGTERM)
    assert states(local, queue) == []


@pytest.mark.parametrize("count", [0, 2])
def test_a_loop_ends_after_a_sigterm_that_the_program_handles(
    queue: coterie.Queue, local: LocalCluster, tmp_path: Path, count: int
) -> None:
    """The worker is idle, or finishes its job and takes no other."""
    script = f"""
        import signal, coterie
        signal.signal(signal.SIGTERM, lambda *_: print("noted"))
        for job in coterie.connect().queue({queue.name!r}).jobs():
            with job:
                signal.raise_signal(signal.SIGTERM)
        print("ended")
    """
    queue.put_many(["work"] * count, ttr=3600)
    with local.start_script(tmp_path, script) as process:
        if not count:
            until(lambda: any(tube["name"] == queue.name and tube["waiting"] for tube in local.json("queue", "list")["tubes"]))
            process.terminate()
        assert (process.communicate(timeout=TIMEOUT), process.returncode) == (("noted\nended\n", ""), 0)
    assert states(local, queue) == [("ready", 0)] * (count // 2)


def test_sigterm_between_quick_jobs_leaves_none_reserved(queue: coterie.Queue, local: LocalCluster, tmp_path: Path) -> None:
    """Such a worker is nearly always in a request, whose answer brings another job."""
    script = f"""
        import coterie
        for count, job in enumerate(coterie.connect().queue({queue.name!r}).jobs()):
            with job:
                if count == 5:
                    print("working", flush=True)
    """
    for _ in range(5):
        queue.put_many(["job"] * 1000, ttr=3600)
        with local.start_script(tmp_path, script) as process:
            assert process.stdout and process.stdout.readline() == "working\n"
            process.terminate()
            assert (process.communicate(timeout=TIMEOUT), process.returncode) == (("", ""), -signal.SIGTERM)
        assert queue.counts().reserved == 0
        assert {attempts for _, attempts in states(local, queue)} <= {0}
