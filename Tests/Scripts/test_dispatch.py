"""scripts/bench and scripts/check, and the release check with stand-ins for its steps."""

import contextlib
import io
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"
sys.path.insert(0, str(SCRIPTS / "lib"))

import dispatch  # noqa: E402
from checks import release  # noqa: E402


def run(script, *words):
    return subprocess.run([SCRIPTS / script, *words], capture_output=True, text=True, timeout=60)


class Dispatch(unittest.TestCase):
    def test_every_name_has_help(self):
        for script, names in dispatch.COMMANDS.items():
            for name in names:
                with self.subTest(script=script, name=name):
                    done = run(script, name, "--help")
                    self.assertEqual(done.returncode, 0, done.stderr)
                    self.assertIn(name, done.stdout)

    def test_an_unknown_name_lists_the_known_ones(self):
        done = run("check", "typo")
        self.assertEqual(done.returncode, 2)
        self.assertIn("chaos-scatter", done.stderr)

    def test_options_without_a_name_go_to_the_basic_benchmark(self):
        self.assertIn("scripts/bench basic: error: argument --kills", run("bench", "--kills", "many").stderr)


class ReleaseCheck(unittest.TestCase):
    def run_steps(self, steps, jobs=1):
        with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory), contextlib.redirect_stdout(io.StringIO()) as output:
            code = release.run_steps(steps, jobs)
        return code, [line.split(maxsplit=2)[2].partition(",")[0] for line in output.getvalue().splitlines()[-len(steps):]]

    def test_it_continues_after_failures(self):
        steps = {"fails": ("false", 1), "hangs": ("sleep 600", 0), "no-file": ("cat *.deb", 1), "makes": ("touch a.deb", 1), "finds": ("cat *.deb", 1)}
        results = ["FAILED: exit code 1", "FAILED: no end within 0 minutes", "FAILED: there is no *.deb", "passed", "passed"]
        self.assertEqual(self.run_steps(steps), (1, results))

    def test_it_passes_if_all_steps_do(self):
        self.assertEqual(self.run_steps({"one": ("true", 1)}), (0, ["passed"]))

    def test_steps_run_at_once_after_the_package(self):
        steps = {"package": ("mkfifo pipe", 1), "reads": ("cat pipe", 1), "writes": ("sh -c 'test -p pipe && echo > pipe'", 1)}
        self.assertEqual(self.run_steps(steps, jobs=2), (0, ["passed"] * 3))

    def test_an_interrupt_stops_the_running_steps_and_starts_no_other(self):
        # The child sends the interrupt: until it has dropped the inherited trap, it would lose SIGTERM.
        steps = {"waits": (f"sh -c 'trap \"touch stopped; exit\" TERM; (kill -INT {os.getpid()}; exec sleep 600) & wait'", 1), "later": ("touch later", 1)}
        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory), contextlib.redirect_stdout(io.StringIO()):
            self.assertRaises(KeyboardInterrupt, release.run_steps, steps)
            self.assertEqual(sorted(os.listdir()), [".build", "stopped"])

    def test_an_interrupt_while_a_worker_starts_also_waits_for_its_step(self):
        start = threading.Thread.start
        reader, writer = socket.socketpair()
        self.enterContext(reader).settimeout(60)
        self.enterContext(writer).setblocking(False)
        self.addCleanup(signal.set_wakeup_fd, signal.set_wakeup_fd(writer.fileno()))

        def start_and_await_signal(thread):
            start(thread)
            reader.recv(1)

        with mock.patch.object(threading.Thread, "start", start_and_await_signal):
            self.test_an_interrupt_stops_the_running_steps_and_starts_no_other()

    def test_an_interrupt_inside_the_handler_of_another_does_not_hang(self):
        # The profiler interrupts each call that the handler makes.
        program = """
import signal, sys
from checks import release
signal.signal(signal.SIGINT, signal.default_int_handler)
with release.deferred_interrupt():
    sys.setprofile(lambda *_: signal.raise_signal(signal.SIGINT))
    signal.raise_signal(signal.SIGINT)
    sys.setprofile(None)
"""
        ended = subprocess.run([sys.executable, "-c", program], cwd=SCRIPTS / "lib", capture_output=True, timeout=60, check=False)
        self.assertEqual(ended.returncode, -signal.SIGINT, ended.stderr)


if __name__ == "__main__":
    unittest.main()
