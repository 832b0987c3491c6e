"""Work goes on while a link stays bad. `scripts/check lasting-faults` has all cases, and their time limits."""

from functools import partial

from checks.lasting_cluster import VICTIM, LastingCluster
from checks.lasting_faults import FAULTS
from checks.lasting_load import Queue, attached_job
from checks.lasting_trial import small_packets_everywhere
from cluster import until


def test_puts_resume_when_tcp_is_blocked_at_the_leader(programs):
    fault = FAULTS["no-tcp"]
    with LastingCluster(programs) as cluster:
        queue = Queue(cluster)
        cluster.lead(VICTIM)
        until("a put before the fault", partial(queue.put, VICTIM))
        with fault.strike(cluster):
            for name in fault.sound:
                until(f"a put through {name}", partial(queue.put, name))
            until("status names the cause", lambda: fault.is_named(cluster.status()))
            queue.verify()


def test_queues_jobs_and_services_work_when_all_links_drop_large_packets(programs):
    small_packets_everywhere(programs)


def test_a_cut_link_costs_one_of_its_ends(programs):
    fault = FAULTS["cut-link"]
    with LastingCluster(programs) as cluster:
        cluster.lead(VICTIM)
        with fault.strike(cluster):
            # A job that began earlier might have to wait for the grace of a leaf.
            until("status names one end", lambda: fault.is_named(cluster.status()))
            with attached_job(cluster, "new") as job:
                job.verify()
