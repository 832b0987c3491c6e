"""Container workers in a memory cgroup that is killed as a whole, as Kubernetes does it on cgroup v2."""

import contextlib
import os
import select
import threading
from pathlib import Path

import pytest
from cluster import TIMEOUT, Node, until

LIMIT = 400 << 20
GROW = """import sys, time
held = []
for _ in range(int(sys.argv[1]) // 5):
    held.append(b"x" * (5 << 20))
    time.sleep(float(sys.argv[2]))
time.sleep(3)
"""


class Container(Node):
    """Restarts its worker, which is process 1, when the kernel reports the limit or a shard writes to `fuse`."""

    def __init__(self, cluster):
        super().__init__(cluster, len(cluster.nodes))
        self.flags += ["--join", cluster["n0"].address, "--worker", "--worker-image=tools:1", "--cores=3"]
        own = [line.split(":")[2] for line in Path("/proc/self/cgroup").read_text().splitlines() if ":memory:" in line]
        if not own:
            pytest.skip("needs the memory controller of cgroup v1")
        self.group = Path(f"/sys/fs/cgroup/memory{own[0]}/container-{os.getpid()}-{self.name}")
        self.fuse, self.kills, self.has_ended = cluster.directory / "fuse", 0, threading.Event()

    def inside(self, *words):
        script = 'mount -t tmpfs shm /dev/shm; echo 0 >$0/cgroup.procs; exec "$@"'
        return ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec", script, str(self.group), *words]

    def end(self):
        self.process.kill()
        self.process.wait(TIMEOUT)
        until("the container is empty", lambda: not any(path.read_text() for path in self.group.rglob("cgroup.procs")))

    def supervise(self, limit, fuse):
        while not self.has_ended.is_set():
            if ready := select.select([limit, fuse], [], [], 0.1)[0]:
                self.end()
                self.kills += 1
                for descriptor in select.select([limit, fuse], [], [], 0)[0] or ready:
                    os.read(descriptor, 4096)
                self.start()

    @contextlib.contextmanager
    def running(self):
        self.group.mkdir()
        (self.group / "memory.limit_in_bytes").write_text(str(LIMIT))
        (self.group / "memory.oom_control").write_text("1")
        os.mkfifo(self.fuse)
        self.fuse.chmod(0o666)
        descriptors = limit, fuse, control = os.eventfd(0), os.open(self.fuse, os.O_RDWR), os.open(self.group / "memory.oom_control", os.O_RDONLY)
        (self.group / "cgroup.event_control").write_text(f"{limit} {control}")
        self.start()
        kubelet = threading.Thread(target=self.supervise, args=(limit, fuse))
        kubelet.start()
        try:
            yield self
        finally:
            self.has_ended.set()
            kubelet.join()
            self.end()
            for descriptor in descriptors:
                os.close(descriptor)
            for directory, _, _ in os.walk(self.group, topdown=False):
                os.rmdir(directory)


@pytest.fixture
def worker(new_cluster):
    cluster = new_cluster(1, "--sandbox=none")
    cluster.nodes[0].flags.append("--container-workers")
    with cluster, Container(cluster).running() as container:
        cluster.await_level()
        (cluster.directory / "grow.py").write_text(GROW)
        yield container


def submit(worker, name, *words):
    worker.cluster["n0"].client.run("scatter", "--detach", "--file=grow.py", "--name", name, *words)


def outcomes(worker, name):
    client = worker.cluster["n0"].client
    client.attempt("gather", "wait", name, seconds=240)
    return [shard["error"] or shard["attempts"] for shard in client.json("gather", "shards", name)["shards"]]


def test_a_growing_shard_fails_alone_and_its_neighbours_run_once(worker):
    submit(worker, "other", "--index=1", "--leaf=sleep 8")
    submit(worker, "mixed", "--index=3", "--retries=0", "--leaf", "python3 grow.py $((COTERIE_SHARD == 1 ? 600 : 10)) 0.02")
    assert outcomes(worker, "mixed") == [1, "out of memory: one of its processes was killed; raise --memory", 1]
    assert outcomes(worker, "other") == [1] and worker.kills == 0
    logs = worker.cluster["n0"].client.run("gather", "logs", "mixed")
    assert "reached its limit of 400 MiB; raise that limit" in logs


@pytest.mark.long
@pytest.mark.parametrize("flags", [[], ["--parallel=3"]])
def test_shards_that_fit_only_apart_use_no_retry(worker, flags):
    submit(worker, "large", "--index=3", "--retries=0", *flags, "--leaf", "python3 grow.py 250 0.02")
    attempts = outcomes(worker, "large")
    assert all(isinstance(count, int) for count in attempts) and max(attempts) > 1 and worker.kills == 0


SHARE = """python3 -c 'import time
from multiprocessing import shared_memory
block = shared_memory.SharedMemory(create=True, size=600 << 20)
for at in range(0, 600 << 20, 1 << 20):
    block.buf[at:at + (1 << 20)] = b"x" * (1 << 20)
    time.sleep(0.003)'"""
GROWERS = {"a file": "for i in $(seq 600); do head -c 1M /dev/zero; sleep 0.002; done >/dev/shm/file", "a mapping": SHARE,
           "a daemon": "(setsid python3 grow.py 600 0.02 >/dev/null 2>&1 &); sleep 20"}


@pytest.mark.long
@pytest.mark.parametrize("grower", GROWERS)
def test_memory_outside_a_commands_own_pages_is_charged_to_it_and_freed(worker, grower):
    submit(worker, "table", "--index=1", "--leaf=echo kept >/dev/shm/table")
    assert outcomes(worker, "table") == [1]
    submit(worker, "other", "--index=1", "--leaf=sleep 6")
    submit(worker, "large", "--index=1", "--retries=0", "--leaf", "exec 5</dev/shm/table; " + GROWERS[grower])
    assert outcomes(worker, "large")[0].startswith("out of memory") and outcomes(worker, "other") == [1] and worker.kills == 0
    assert worker.cluster["n0"].client.run("scatter", "--index=1", "--leaf=ls /dev/shm") == "table\n"


def test_a_worker_whose_memory_is_taken_is_blamed_instead_of_the_shard(worker):
    submit(worker, "litter", "--index=1", "--leaf=head -c 300M /dev/zero >/dev/shm/left")
    assert outcomes(worker, "litter") == [1]
    submit(worker, "small", "--index=1", "--retries=0", "--leaf=python3 grow.py 150 0.02")
    assert "belong to no command, such as files left in /dev/shm" in outcomes(worker, "small")[0]


def test_a_steady_shard_and_the_page_cache_are_left_alone(worker):
    submit(worker, "steady", "--index=1", "--leaf", "head -c 500M /dev/zero >file && python3 grow.py 340 0")
    assert outcomes(worker, "steady") == [1]


@pytest.mark.long
def test_only_the_shard_that_kills_its_container_at_once_fails(worker):
    submit(worker, "other", "--index=1", "--retries=0", "--parallel=1", "--leaf=sleep 6")
    submit(worker, "fatal", "--index=4", "--retries=0", "--leaf", f"[ $COTERIE_SHARD != 1 ] || echo >{worker.fuse}; sleep 2")
    errors = {shard: outcome for shard, outcome in enumerate(outcomes(worker, "fatal")) if isinstance(outcome, str)}
    assert list(errors) == [1] and errors[1].startswith("its leaf was lost 6 times") and 6 <= worker.kills <= 8
    assert isinstance(outcomes(worker, "other")[0], int)
    problems = worker.cluster["n0"].client.json("status")["problems"]["items"]
    assert [problem["object"]["name"] for problem in problems if problem["kind"] == "restartingWorker"] == [worker.name]


@pytest.mark.long
@pytest.mark.parametrize("command", ["setup", "merge"])
def test_a_command_that_always_kills_its_worker_fails_the_job(worker, command):
    submit(worker, "j", "--index=1", "--leaf=true", f"--{command}", f"echo >{worker.fuse}; sleep 600")
    done = worker.cluster["n0"].client.attempt("gather", "wait", "j", seconds=400)
    assert done.returncode == 1 and f"lost 8 times in a row during the {command}" in done.stdout + done.stderr
    assert worker.kills <= 9
