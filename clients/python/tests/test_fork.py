from pathlib import Path

from clusters import LocalCluster


def test_children_get_their_own_answers(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import concurrent.futures, multiprocessing, coterie

        cluster, context = coterie.connect(), multiprocessing.get_context("fork")
        start = context.Barrier(4)
        cluster.queue("forked").put("the parent has used a key")

        def work(name):
            queue, bodies = cluster.queue(name), [f"{name} {number}" for number in range(12)]
            start.wait()
            with concurrent.futures.ThreadPoolExecutor(3) as threads:
                ids = dict(zip(threads.map(queue.put, bodies), bodies))
            return {job.id: job.text for job in queue.jobs(timeout=0)} == ids and len(ids)

        with context.Pool(3) as pool:
            children = pool.map_async(work, ["fork-a", "fork-b", "fork-c"], 1)
            print(work("fork-parent"), children.get(60))
    """
    assert local.script(tmp_path, script) == "12 [12, 12, 12]\n"


def test_a_child_leaves_its_parents_work_alone(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import concurrent.futures, os, signal, sys, time, warnings, coterie

        warnings.simplefilter("ignore", DeprecationWarning)  # For a fork beside threads.
        cluster = coterie.connect()
        results = cluster.submit('head -c 300000 /dev/zero; echo "$1"', args="a b c".split()).results()
        next(results)
        cluster.queue("inherited").put("job")
        with coterie.Executor(2, cluster=cluster) as pool, cluster.lock("inherited"), cluster.queue("inherited").reserve(0):
            pending = pool.submit(time.sleep, 3600)
            if os.fork() == 0:
                signal.alarm(30)
                for use in (lambda: pool.submit(int).result(), lambda: list(pool.map(int, "1")), pending.result, pending.exception):
                    try:
                        use()
                    except concurrent.futures.BrokenExecutor as error:
                        print("after a fork" in str(error))
                print([result.text[-2] for result in results], flush=True)
                sys.exit()
            print(os.wait()[1], [result.text[-2] for result in results], pool.submit(abs, -1).result())
            pool.terminate_workers()
    """
    assert local.script(tmp_path, script) == "True\n" * 4 + "['b', 'c']\n0 ['b', 'c'] 1\n"


def test_sigterm_ends_a_child_that_has_only_just_been_forked(local: LocalCluster, tmp_path: Path) -> None:
    script = """
        import os, signal, time, coterie

        coterie.connect().queue("just-forked")
        endings = set()
        for _ in range(50):
            if (child := os.fork()) == 0:
                time.sleep(60)
                os._exit(0)
            os.kill(child, signal.SIGTERM)
            endings.add(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
            if 0 in endings:
                break
        print(endings, signal.pthread_sigmask(signal.SIG_BLOCK, []))
    """
    assert local.script(tmp_path, script) == "{-15} set()\n"


def test_a_pools_worker_handles_sigterm_only_in_a_loop_over_jobs(local: LocalCluster, tmp_path: Path) -> None:
    """With a handler, an idle worker can miss the signal with which its pool ends it, and the pool then waits forever."""
    script = """
        import multiprocessing, signal, coterie

        cluster = coterie.connect()

        def is_handled():
            return signal.getsignal(signal.SIGTERM) != signal.SIG_DFL

        def work():
            queue = cluster.queue("in-a-pool")
            queue.put_many(["one", "two"])
            queue.reserve(0).done()
            return is_handled(), [is_handled() for _ in queue.jobs(timeout=0)], is_handled()

        with multiprocessing.get_context("fork").Pool(1) as pool:
            print(pool.apply(work))
    """
    assert local.script(tmp_path, script) == "(False, [True], False)\n"
