"""CPython's tests of `multiprocessing.Pool`, on `coterie.Pool`. scripts/check python runs them with unittest."""

import multiprocessing
import unittest

import coterie

multiprocessing.Pool = coterie.Pool

from test import _test_multiprocessing as theirs  # noqa: E402

#: The tests that cannot apply, and why.
LEFT_OUT = {
    "test_unpickleable_result": "it expects that a lambda cannot be returned",
    "test_pool_worker_lifetime": "it reads the private list of local processes",
    "test_worker_finalization_via_atexit_handler_of_multiprocessing": "it starts another interpreter with the standard class",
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


def load_tests(loader, *_):
    for name, reason in LEFT_OUT.items():
        print(f"left out: {name}: {reason}")
    names = [(case, name) for case in (Calls, Errors, Lifetime) for name in loader.getTestCaseNames(case)]
    return unittest.TestSuite(case(name) for case, name in names if name not in LEFT_OUT)
