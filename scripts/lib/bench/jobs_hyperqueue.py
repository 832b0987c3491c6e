"""HyperQueue's side of scripts/bench jobs, which runs this file with the interpreter that has HyperQueue.

Arguments: an empty directory, the slots, and numbers of commands. Prints the seconds that a job of each size takes, as a JSON list.
"""

import ctypes
import importlib
import json
import socket
import subprocess
import sys
import time
from typing import Any

TIMEOUT = 300
CLONE_NEWUTS = 0x04000000
# The package has no `hq` program. The worker forks for each task, so it runs in a small process that has loaded only the native module.
SERVER = """
import sys, _imp
class spec: name, origin = "hyperqueue", sys.argv[1]
native = _imp.create_dynamic(spec)
_imp.exec_dynamic(native)
cluster = native.cluster_start(sys.argv[2])
cluster.add_worker(int(sys.argv[3]))
print("\\nready", cluster.server_dir, flush=True)
sys.stdin.read()
cluster.stop()
"""


def seconds_of_job(hyperqueue: Any, client: Any, count: int) -> float:
    """Building the job in Python is not timed."""
    job = hyperqueue.Job()
    for _ in range(count):
        job.program(["sh", "-c", "true"], stdout=None, stderr=None)
    description = job._build(client)
    states: list[Any] = []

    def look(jobs: Any) -> None:
        # `wait_for_jobs` would sleep for a second before it asks again, so leave it after each answer.
        states[:] = jobs.values()
        if not states[0]["completed"]:
            raise BlockingIOError

    began = time.monotonic()
    number = client.connection.submit_job(description)
    while time.monotonic() < began + TIMEOUT:
        try:
            failed = client.connection.wait_for_jobs([number], look)
        except Exception:
            if not states or states[0]["completed"]:
                raise
            time.sleep(0.001 if count == 1 else 0.005 if count <= 64 else 0.05)
        else:
            if failed or states[0]["finished"] != count:
                sys.exit(f"HyperQueue's job has failed: {states}")
            return time.monotonic() - began
    sys.exit(f"HyperQueue's job has not ended within {TIMEOUT} s")


def main() -> None:
    directory, slots, *counts = sys.argv[1:]
    # HyperQueue's worker and client find the server by the host's name.
    if ctypes.CDLL(None).unshare(CLONE_NEWUTS) != 0:
        sys.exit("cannot make a namespace for the host's name: run this as root")
    socket.sethostname("localhost")
    hyperqueue = importlib.import_module("hyperqueue")
    native = str(importlib.import_module("hyperqueue.hyperqueue").__file__)
    with subprocess.Popen([sys.executable, "-ISc", SERVER, native, directory, slots], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          stderr=subprocess.DEVNULL, text=True) as server:
        ready = next((line for line in server.stdout or () if line.startswith("ready ")), None)
        if ready is None:
            sys.exit("HyperQueue's server has not started")
        client = hyperqueue.Client(ready.split()[1])
        seconds_of_job(hyperqueue, client, 2 * int(slots))
        seconds = [seconds_of_job(hyperqueue, client, int(count)) for count in counts]
    print(json.dumps(seconds))


if __name__ == "__main__":
    main()
