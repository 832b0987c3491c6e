"""Long work outlasts a fault that passes. `scripts/check passing-faults` has all cases, at their full length."""

import time
from functools import partial

from checks.lasting_cluster import PEER, THIRD, VICTIM, LastingCluster
from checks.lasting_load import Queue
from checks.passing import Fault, blocked_port, cable, survives, switch
from checks.passing_work import LongWork
from cluster import TIMEOUT, until


def test_time_without_a_quorum_is_no_part_of_the_grace_period(programs):
    survives(programs, "--silent-node-grace", "20s", fault=Fault(partial(switch, lateness=3), 30, costs_leases=True))


def test_a_blocked_port_shows_in_members_and_an_event_explains_the_eviction(programs):
    with LastingCluster(programs, "--silent-node-grace", "12s") as cluster:
        work = LongWork(cluster)
        cluster.lead(THIRD)
        with blocked_port(cluster):
            why = until("the singleton is evicted", lambda: [why for pod, why in work.evictions().items() if pod.startswith("singleton")])[0]
            assert int(why.split()[1]) >= 12
            assert f"node {VICTIM} has been unhealthy: connections fail" in why
            rows = [row.split() for row in cluster[THIRD].client.run("members").splitlines()[1:]]
            assert [(row[1], row[-1]) for row in rows] == [("alive", "unhealthy"), ("alive", "healthy"), ("alive", "healthy")]
            assert until("its process ends", work.ended) == ["singleton"]


def test_a_waiting_reserve_outlasts_elections_and_ends_on_a_node_that_is_cut_off(programs):
    with LastingCluster(programs) as cluster:
        node, queue = cluster[VICTIM], Queue(cluster, "default", seconds=TIMEOUT)
        with cluster.connect(VICTIM, (node.queue_ip, node.queue_port), TIMEOUT) as worker, worker.makefile("rb") as answers:
            worker.sendall(b"reserve\r\n")
            for name in (VICTIM, PEER):
                cluster.lead(name)
            cluster.kill([PEER])
            # A connection is closed within 6 s, if at all.
            time.sleep(7)
            job = queue.put(THIRD, size=2)
            assert answers.readline() == b"RESERVED %d 2\r\n" % job
            answers.readline()
            worker.sendall(b"delete %d\r\nreserve\r\n" % job)
            assert answers.readline() == b"DELETED\r\n"
            until("the reserve waits", lambda: "current-waiting: 1" in queue.ask(VICTIM, "stats", "OK")[-1])
            with cable(cluster):
                assert answers.readline() == b""
