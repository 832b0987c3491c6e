"""Work under way outlasts a lost network and a slow link."""

import contextlib
import os
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from clusters import TIMEOUT, LocalCluster, until
from links import HostsLogin, Link

import coterie
from coterie._connection import _transport
from coterie._connection._wait_limit import Failures, Unreached

Connect = Callable[..., tuple[Link, coterie.Cluster]]


@pytest.fixture
def threads() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor(16) as threads:
        yield threads


@pytest.fixture
def connect(cluster: coterie.Cluster, threads: ThreadPoolExecutor) -> Iterator[Connect]:
    """Closing the connections ends what `threads` still wait for."""

    def connect(timeout: float | None = None) -> tuple[Link, coterie.Cluster]:
        link = stack.enter_context(contextlib.closing(Link(cluster.url)))
        return link, stack.enter_context(coterie.connect(link.url, token=cluster._transport._endpoint.token, timeout=timeout))

    with contextlib.ExitStack() as stack:
        yield connect


@pytest.mark.parametrize(
    "events",
    [
        "a silent 0, b silent 1, a silent 3600, b silent 3601",
        "a refused 0, b silent 3, a refused 29, b silent 32, a refused 33",
        "a refused 0, b silent 40, a silent 80, b refused 300, a refused 329, b refused 330",
        "a alone 0, b alone 15, a alone 30",
    ],
)
def test_when_a_request_fails(events: str) -> None:
    """Only the last event is final. A request is `alone` if it meets silence while others are served."""
    failures = Failures(30, waits_offline=True)
    for url, kind, now in map(str.split, events.split(",")):
        assert not failures.is_final
        failures.add(url, (coterie.CoterieError if kind == "refused" else Unreached)("noCluster", ""), "ab", kind == "alone", int(now))
    assert failures.is_final


@pytest.mark.parametrize(("is_work", "seconds"), [(True, 3600), (False, 30)])
def test_work_under_way_waits_an_hour_for_a_leader(is_work: bool, seconds: int) -> None:
    """The other node is stopped."""
    failures = Failures(30, waits_offline=is_work)
    for now in range(seconds + 1):
        assert not failures.is_final
        failures.add("ab"[now % 2], coterie.CoterieError("noCluster" if now % 2 else "noLeader", ""), "ab", False, now)
    assert failures.is_final


def job_of(pool: coterie.Executor) -> str:
    (lane,) = pool._dispatcher._lanes
    assert lane.job
    return lane.job.id


def test_an_attempt_from_a_past_outage_starts_no_new_one(connect: Connect, caplog: pytest.LogCaptureFixture) -> None:
    """Its silence ends only after another request has been answered."""
    transport, failures = connect()[1]._transport, Failures(30, waits_offline=True)
    failures.add(transport.url, Unreached("noCluster", "timed out"), [transport.url], False, began := time.monotonic())
    transport._report(failures, 30, began)
    assert transport.is_offline
    transport.call("GET", "/v1/version")
    transport._report(failures, 30, began)
    assert not transport.is_offline and len(caplog.messages) == 1
    transport._report(failures, 30, time.monotonic())
    assert transport.is_offline and len(caplog.messages) == 2


@pytest.mark.long
def test_readers_continue(connect: Connect, threads: ThreadPoolExecutor, caplog: pytest.LogCaptureFixture) -> None:
    link, linked = connect()
    linked._transport.timeout = 0
    job, squares = linked.submit("seq 500000", keep=600), linked.map(pow, range(3), [2] * 3, max_workers=1)
    link.trigger = b"\n30000"
    download = threads.submit(job.result)
    until(lambda: link.is_lost)
    results, values = threads.submit(lambda: [each.text for each in job.results()]), threads.submit(squares.values)
    until(lambda: linked._transport.is_offline or download.done())
    link.is_lost = False
    assert [download.result(TIMEOUT)] == results.result(TIMEOUT) == ["".join(f"{n + 1}\n" for n in range(500_000))]
    assert values.result(TIMEOUT) == [0, 1, 4]
    assert sum("waiting up to" in message for message in caplog.messages) == 1


@pytest.mark.long
def test_abandoned_jobs_continue_unless_a_user_cancels(cluster: coterie.Cluster, connect: Connect, threads: ThreadPoolExecutor) -> None:
    """All cases share the minute after which the cluster cancels a job."""

    def outage(link: Link, id: str, cancels: bool = False) -> None:
        until(lambda: link.is_lost)
        assert cluster.job(id).wait(TIMEOUT)["failures"][0]["cause"] == "clientGone"
        if cancels:
            cluster.job(id).cancel()
        link.is_lost = False

    def upload(name: str, trigger: bytes, cancels: bool = False) -> None:
        link, linked = connect()
        if name == "forgotten":  # As after ten minutes, the cluster cannot tell that a request is repeated.
            vars(linked._transport._session)["key"] = contextlib.nullcontext
        link.trigger, text = trigger, "".join(f"{name} {n}\n" for n in range(2_000_000))
        job = threads.submit(linked.submit, "cat", input=text, lines=100_000, name=name, parallel=1)
        outage(link, name, cancels)
        with pytest.raises(coterie.CoterieError, match="cancelled") if cancels else contextlib.nullcontext():
            assert hash(job.result(TIMEOUT).result(TIMEOUT)) == hash(text)

    def durable_map() -> None:
        link, linked = connect()
        link.trigger = b"first=3&end=1"
        job = threads.submit(linked.map, lambda _: time.time(), range(3), name="map", max_workers=1)
        outage(link, "map")
        returned = time.time()
        assert [ran < returned for ran in job.result(TIMEOUT).values(TIMEOUT)] == [True] * 3

    def pool(cancels: bool) -> None:
        link, linked = connect()
        with coterie.Executor(1, cluster=linked) as pool:
            pool.start()
            link.trigger, id = b"FINISHED", job_of(pool)
            finished = pool.submit(lambda: ("finished".upper(), time.time()))
            until(lambda: link.is_lost)
            later = pool.map(abs, range(100), timeout=2 * TIMEOUT)
            outage(link, id, cancels)
            returned = time.time()
            assert finished.result(TIMEOUT)[1] < returned
            with pytest.raises(coterie.JobFailed, match="cancelled") if cancels else contextlib.nullcontext():
                assert list(later) == list(range(100))
                assert job_of(pool) == id
                until(lambda: pool._dispatcher._lanes[0].channel)

    cases = [threads.submit(durable_map), threads.submit(pool, False), threads.submit(pool, True)]
    cases += [threads.submit(upload, "created", b"HTTP/1.1 201"), threads.submit(upload, "partial", b"partial 150000")]
    cases += [threads.submit(upload, "unwanted", b"unwanted 150000", True), threads.submit(upload, "forgotten", b"HTTP/1.1 201")]
    assert [case.exception(3 * TIMEOUT) for case in cases] == [None] * len(cases)


@pytest.mark.long
def test_the_timeouts_of_the_caller_hold(connect: Connect) -> None:
    link, linked = connect()
    job = linked.submit("true")
    with pytest.raises(TimeoutError), coterie.Executor(1, cluster=linked) as pool:
        pool.start()
        link.is_lost, began = True, time.monotonic()
        pool.submit(int).result(1)
    assert time.monotonic() - began < 25
    for wait in job.wait, job.result, job.merge_files, job.values, job.failures:
        began = time.monotonic()
        with pytest.raises(TimeoutError):
            wait(1)
        assert time.monotonic() - began < 4
    link.is_lost = False
    assert job.wait(0)["state"] == "succeeded"
    link, linked = connect(timeout=1)
    link.is_lost, began = True, time.monotonic()
    with pytest.raises(coterie.CoterieError, match="timed out"):
        linked.submit("true")
    assert time.monotonic() - began < 12


@pytest.mark.long
@pytest.mark.parametrize("has_noticed", [False, True])
@pytest.mark.parametrize(
    "work",
    [
        "cluster.submit('cat', input='<LOSE>'.lower())",
        "with coterie.Executor(1, cluster=cluster) as pool: pool.submit(len, '<LOSE>'.lower())",
        "with coterie.Pool(1, cluster=cluster) as pool: pool.apply(len, ['<LOSE>'.lower()])",
    ],
    ids=["submit", "Executor", "Pool"],
)
def test_ctrl_c_acts_at_once(work: str, has_noticed: bool, local: LocalCluster, connect: Connect, tmp_path: Path) -> None:
    link, linked = connect()
    link.trigger = b"<lose>"
    script = f"import coterie\ncluster = coterie.connect({link.url!r}, token={linked._transport._endpoint.token!r})\n{work}"
    with local.start_script(tmp_path, script) as process:
        until(lambda: link.is_lost)
        if has_noticed:
            assert process.stderr and "waiting up to an hour" in process.stderr.readline()
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=2 if has_noticed else 6)[1].endswith("KeyboardInterrupt\n")


@pytest.mark.long
def test_bytes_that_leave_the_buffer_are_a_sign_of_life(
    connect: Connect, threads: ThreadPoolExecutor, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(_transport, "_SILENCE_SECONDS", 4)
    link, linked = connect()
    link.bytes_per_second = 250_000
    jobs = [threads.submit(linked.submit, "wc -c", input=os.urandom(500_000).hex()) for _ in range(4)]
    assert [job.result(TIMEOUT).result(TIMEOUT) for job in jobs] == ["1000000\n"] * 4
    assert "waiting up to" not in caplog.text


@pytest.mark.long
def test_16_mb_of_arguments_pass_a_relay_at_2_mbit(
    cluster: coterie.Cluster, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """One request takes more than the minute for which a job may be without input."""
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        login = HostsLogin(Path(directory), cluster.url, cluster._transport._endpoint.token)
        monkeypatch.setattr(os, "environ", login.environment)
        with contextlib.closing(Link(cluster.url, login.relay)) as link, coterie.Executor(1, cluster="lab") as pool:
            pool.start()
            link.bytes_per_second = 250_000
            assert list(pool.map(len, [os.urandom(16 << 20)], timeout=TIMEOUT)) == [16 << 20]
    assert "waiting up to" not in caplog.text
