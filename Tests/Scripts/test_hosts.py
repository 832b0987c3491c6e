"""How scripts/lib/hosts.py tells whether a process still runs."""

import os
import subprocess

import hosts


def test_a_pod_process_that_ends_while_it_is_listed_does_not_run(tmp_path, monkeypatch):
    start_time = hosts.start_time
    environment = {**os.environ, "COTERIE_POD_DIRECTORY": f"{tmp_path.resolve()}/pod"}
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, bufsize=0) as child:
        # The echo shows that the program has started, so its environment can be read.
        child.stdin.write(b"x")
        assert child.stdout.read(1) == b"x"
        assert [hosts.is_running(process) for process in hosts.pod_processes(tmp_path)] == [True]

        def start_time_after_the_end(pid):
            child.kill()
            child.wait()
            return start_time(pid)

        monkeypatch.setattr(hosts, "start_time", start_time_after_the_end)
        [process] = hosts.pod_processes(tmp_path)
    assert hosts.await_end(process, 0)
