"""CPython's tests of its process pools, on `coterie.Pool` and `coterie.Executor`. scripts/check python runs them with unittest."""

import multiprocessing
import time
import unittest

import coterie

multiprocessing.Pool = coterie.Pool

from test import _test_multiprocessing as theirs  # noqa: E402
from test import test_concurrent_futures as their_futures  # noqa: E402

#: The tests that cannot apply, and why.
LEFT_OUT = {
    "test_unpickleable_result": "it expects that a lambda cannot be returned",
    "test_pool_worker_lifetime": "it reads the private list of local processes",
    "test_worker_finalization_via_atexit_handler_of_multiprocessing": "it starts another interpreter with the standard class",
    "test_interpreter_shutdown": "it starts another interpreter with the standard class",
    "test_submit_after_interpreter_shutdown": "it starts another interpreter with the standard class",
    "test_hang_gh83386": "it starts another interpreter with the standard class",
}


class Processes:
    TYPE = "processes"
    Pool = coterie.Pool


class Calls(theirs._TestPool, Processes, unittest.TestCase):
    pass


class Errors(theirs._TestPoolWorkerErrors, Processes, unittest.TestCase):
    pass


class Lifetime(theirs._TestPoolWorkerLifetime, Processes, unittest.TestCase):
    pass


class Executors(
    their_futures.ExecutorTest,
    their_futures.ExecutorShutdownTest,
    their_futures.WaitTests,
    their_futures.AsCompletedTests,
    their_futures.InitializerMixin,
    unittest.TestCase,
):
    """The tests that every kind of executor must pass."""

    executor_type = coterie.Executor

    def setUp(self):
        super().setUp()
        # Some tests allow a call only a second or two, which presumes that its worker runs.
        list(self.executor.map(time.sleep, [1] * self.worker_count))


def load_tests(loader, *_):
    for name, reason in LEFT_OUT.items():
        print(f"left out: {name}: {reason}")
    names = [(case, name) for case in (Calls, Errors, Lifetime, Executors) for name in loader.getTestCaseNames(case)]
    return unittest.TestSuite(case(name) for case, name in names if name not in LEFT_OUT)
