import pytest
from clusters import TIMEOUT, LocalCluster, until

import coterie
from coterie._connection import _lease


def test_jobs_arrive_by_priority_and_once_per_key(cluster: coterie.Cluster, local: LocalCluster) -> None:
    queue = cluster.queue("mail/out")
    queue.put_many(["grüß", b"\xff\0"])
    assert queue.put("urgent", priority=1, key="k") == queue.put("urgent", priority=1, key="k")
    bodies = []
    for reservation in queue.jobs(timeout=0):
        with reservation:
            bodies.append(reservation.body)
    assert bodies == [b"urgent", "grüß".encode(), b"\xff\0"]
    with pytest.raises(TimeoutError):
        queue.reserve(timeout=0.05)


def test_an_expired_reservation_cannot_finish_its_job(cluster: coterie.Cluster) -> None:
    queue = cluster.queue("expired")
    queue.put("work", ttr=1)
    first = queue.reserve(TIMEOUT)
    assert queue.reserve(TIMEOUT).id == first.id
    until(lambda: not first.is_held)
    with pytest.raises(coterie.LeaseLost):
        first.done()


def test_a_lock_excludes_others_and_its_tokens_rise(cluster: coterie.Cluster, local: LocalCluster) -> None:
    with cluster.lock("backup", ttl=TIMEOUT) as first:
        assert first.is_held
        assert local.json("election", "show", "backup")["token"] == first.token
        with pytest.raises(TimeoutError), cluster.lock("backup", timeout=0.05):
            pass
    with cluster.lock("backup", ttl=TIMEOUT, timeout=0) as second:
        assert (first.is_held, second.token > first.token) == (False, True)


def test_a_lost_lock_raises(cluster: coterie.Cluster, local: LocalCluster) -> None:
    with pytest.raises(coterie.LeaseLost), cluster.lock("revoked", ttl=3) as lock:
        local.run("election", "resign", "revoked", "--force")
        until(lambda: not lock.is_held)


def test_a_lease_is_renewed_through_outages_until_it_is_refused() -> None:
    answers: list[bool | None] = [False, True, None, True]

    def renew(_: float) -> bool:
        if (answer := answers.pop()) is None:
            raise coterie.CoterieError("noLeader", "no leader")
        return answer

    lease = _lease.Lease(renew, 0.03, _lease.now())
    until(lambda: not answers and not lease.is_held)
