"""The trials of cluster-configs/kubernetes-jobs. Each job's output is compared with that of a serial run."""

import contextlib
import json
import random
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from cluster import Failure, until
from kubernetes_cluster import Cluster
from kubernetes_laptop import IMAGE, SHARED_MOUNT, SHARED_VOLUME, WORKERS, Laptop

INSTALL = "kubectl apply -k overlay; coterie keygen --for kubernetes | kubectl -n coterie-jobs create -f -"
CONNECT = "cluster-configs/kubernetes-jobs/connect"
SQUARES = "import coterie\nwith coterie.Executor() as pool: print(sum(pool.map(lambda n: n * n, range(100))))"
#: A job, and its serial form.
EVERYDAY = {
    "standard input": ("seq 100 | coterie scatter --shards 4 --leaf 'wc -l' | awk '{n += $1} END {print n, NR}'", "echo $(seq 100 | wc -l) 4"),
    "files in and out": ("coterie scatter --files '*.txt' --out out --leaf 'sort $1 > $COTERIE_OUT/$1'; cat out/*", "sort a.txt; sort b.txt"),
    "shipped file and setup": ("coterie scatter --file a.txt --setup 'cp a.txt c' --grid k=1,2 --leaf 'wc -l < c'", "wc -l < a.txt; wc -l < a.txt"),
    "detached": ("j=$(coterie scatter --detach --index 2 --leaf 'echo hi'); coterie gather wait $j >&2; coterie gather result $j", "echo hi; echo hi"),
    "cache": ("for n in 1 2; do coterie scatter --cache --files '*.txt' --leaf 'wc -l $1'; done", "for f in *.txt *.txt; do wc -l $f; done"),
    "pipeline": ("j=$(coterie scatter --detach --files '*.txt' --leaf 'sort $1 > $COTERIE_OUT/$1'); coterie scatter --each $j --leaf 'wc -l $1'",
                 "wc -l a.txt; wc -l b.txt"),
    "shared directory": ("cp b.txt ../shared; coterie scatter --here /shared --index 1 --leaf 'cat b.txt; rev b.txt >c'; cat ../shared/c",
                         "cat b.txt; rev b.txt"),
    "Python": (f"python -c '{SQUARES}'", "python -c 'print(sum(n * n for n in range(100)))'"),
    "plain --memory": ("coterie scatter --cpus 2 --memory 200Mi --index 1 --leaf 'echo ran'", "echo ran"),
    "the image's variables": ("coterie scatter --index 1 --leaf 'echo $EDITION ${PATH#*:}'", "echo 1 /opt/science/bin:/usr/bin:/bin"),
}
GROW = """import os, time
from multiprocessing import shared_memory
shard, held = int(os.environ["COTERIE_SHARD"]), []
if shard == 0:
    block = shared_memory.SharedMemory(create=True, size=200 << 20)
    block.buf[:] = b"x" * len(block.buf)
    block.unlink()
for _ in range([0, 400, 194, 0][shard]):
    held.append(b"x" * (10 << 20))
    time.sleep(0.01)
time.sleep(5)
"""
UPLOAD = """python -c 'import coterie
print(coterie.connect().submit("sha256sum large.bin", index=1, files=["large.bin"]).result(), end="")'"""
#: Shards are slow until this file appears in the shared volume, so that the jobs outlast the faults.
HURRY = "hurry"
SAMPLES = 200
PIPELINE = """
stage() { coterie scatter --cache --env HURRY=/shared/hurry "$@"; }
cd samples
packed=$(stage --detach --files '*.in' --leaf '[ -e $HURRY ] || sleep 4; xz -c $1 > $COTERIE_OUT/$1.xz')
sorted=$(stage --detach --each $packed --leaf 'xz -dc $1.xz | sort -n > $COTERIE_OUT/$1.sorted')
stage --each $packed --each $sorted --leaf 'xz -dc *.xz | cat - *.sorted | sha256sum'
"""
SERIAL_PIPELINE = "cd samples; for f in *.in; do (cat $f; sort -n $f) | sha256sum; done"
MAP = """python -c '
import coterie, hashlib, os, time
def digest(n):
    time.sleep(0 if os.path.exists("/shared/hurry") else 4)
    return hashlib.sha256(b"%d" % n).hexdigest()
with coterie.Executor() as pool:
    for text in pool.map(digest, range(400)): print(text, flush=True)'"""
SERIAL_MAP = "for n in $(seq 0 399); do printf $n | sha256sum | cut -c1-64; done"


class Jobs:
    def __init__(self, cluster: Cluster, say: Callable[..., None]) -> None:
        self.cluster: Cluster = cluster
        self.say: Callable[..., None] = say
        self.laptop: Laptop = Laptop(cluster)

    def run(self) -> None:
        try:
            self.install()
            with self.connected():
                for trial in (self.everyday, self.limits, self.memory, self.shrinking, self.upload, self.clients, self.faults, self.reruns):
                    trial()
        except Failure as error:
            self.say("jobs", False, error=str(error), logs={log.name: log.read_text()[-1500:] for log in self.laptop.home.glob("*.log")})
        self.cluster.kubectl("delete", "namespace", "coterie-jobs", "--wait=false", check=False)

    def install(self) -> None:
        self.laptop.prepare()
        self.laptop.push_image("1")
        self.laptop.write_overlay()
        self.laptop.run(INSTALL + "; printf 'pear\\nfig\\n' >a.txt; echo plum >b.txt; mkdir -p samples")
        numbers = random.Random(1)
        for sample in range(SAMPLES):
            (self.laptop.home / f"samples/{sample:03}.in").write_text("".join(f"{numbers.randrange(10**9)}\n" for _ in range(5000)))

    @contextlib.contextmanager
    def connected(self) -> Iterator[None]:
        with self.laptop.running("connect", CONNECT):
            until("the laptop is logged in", lambda: "connected through" in self.laptop.read("connect.log"), 300)
            yield

    def everyday(self) -> None:
        self.laptop.await_workers(2)
        for name, (job, serial) in EVERYDAY.items():
            output = self.laptop.run(job)
            self.say("job: " + name, output == self.laptop.run(serial), output=output)

    def limits(self) -> None:
        """Two workers have a core and 2 GiB each, which is less than the machine has."""
        with self.laptop.running("large", "coterie scatter --memory 3Gi --index 1 --leaf true"):
            until("a shard of 3 GiB waits", lambda: "waits" in self.laptop.read("large.log"))
        leaves = set(self.laptop.run("coterie scatter --index 8 --leaf 'sleep 2; echo $COTERIE_NODE $PPID'").splitlines())
        self.say("a worker has its pod's limits", len(leaves) == 2 and all("workers" in leaf for leaf in leaves), leaves=sorted(leaves))

    def memory(self) -> None:
        """Each worker has 2 GiB. Shard 1 outgrows that, shard 2 stays at 95 %, and shard 0 needs more than the usual /dev/shm."""
        laptop = self.laptop
        (laptop.home / "grow.py").write_text(GROW)
        laptop.run("coterie scatter --name grow --file grow.py --index 4 --leaf 'python3 grow.py'", code=7)
        shards = [(shard["state"], shard["error"][:13]) for shard in laptop.ask("gather shards grow")["shards"]]
        restarts = laptop.kubectl("get", "pods", "-l", WORKERS, "-o", "jsonpath={.items[*].status.containerStatuses[*].restartCount}")
        expected = [("done", ""), ("failed", "out of memory"), ("done", ""), ("done", "")]
        has_guarded = "container reached its limit of 2048 MiB" in laptop.run("coterie gather logs grow")
        self.say("a shard outgrows its pod", shards == expected and has_guarded and restarts == "0 0", shards=shards, restarts=restarts)

    def shrinking(self) -> None:
        """Kubernetes deletes five of six busy workers, with the root among them or not."""
        laptop = self.laptop
        laptop.scale(6)
        laptop.run("coterie scatter --detach --name long --index 6 --leaf 'echo $COTERIE_SHARD >>/shared/starts; sleep 120; echo $COTERIE_ATTEMPT'")
        starts = Path(self.cluster.shared, "starts")
        until("six shards run", lambda: starts.exists() and len(starts.read_text().split()) == 6, 100)
        laptop.kubectl("scale", "deployment/coterie-workers", "--replicas=1")
        attempts = laptop.run("coterie gather result long").split()
        self.say("from 6 workers to 1 during long shards", attempts == ["1"] * 6 and len(starts.read_text().split()) == 6, attempts=attempts)
        laptop.scale(2)

    def upload(self) -> None:
        """Python's upload fills a slow tunnel for longer than `connect` waits for an answer. That can leave kubectl half blocked."""
        self.laptop.run("head -c 30M /dev/urandom >large.bin")
        with self.laptop.slow_uplink():
            output = self.laptop.run(UPLOAD)
        until("every new connection is served", lambda: self.laptop.run("for _ in {1..10}; do coterie leader --timeout 3s; done"), 60)
        self.say("a long upload", output == self.laptop.run("sha256sum large.bin"))

    def clients(self) -> None:
        """The example's pod, and a Python program in its place."""
        self.laptop.run("""
            coterie credential create --role runner --expires 365d --file client.key
            kubectl -n coterie-jobs create secret generic coterie-client --from-file=key=client.key \
                --from-file=ca=$HOME/.local/state/coterie/logins/coterie-jobs.crt
            mkdir -p ../shared/python
            cp -r $(python -c 'import cloudpickle, coterie; print(*cloudpickle.__path__, *coterie.__path__)') ../shared/python""")
        example = str(self.laptop.home / "cluster-configs/kubernetes-jobs/client.yaml")
        self.laptop.kubectl("create", "-f", example)
        pod = json.loads(self.laptop.kubectl("create", "-f", example, "--dry-run=client", "-o", "json"))
        pod["metadata"]["name"] = "python"
        pod["spec"]["volumes"].append(SHARED_VOLUME)
        container = pod["spec"]["containers"][0]
        container.update(image=IMAGE, imagePullPolicy="Never", command=["env", "PYTHONPATH=/shared/python", "python3", "-c", SQUARES])
        container["volumeMounts"].append(SHARED_MOUNT)
        self.laptop.kubectl("create", "-f", "-", input=json.dumps(pod))
        for name, expected in (("client", "shard 0\nshard 1\nshard 2\n"), ("python", f"{sum(n * n for n in range(100))}\n")):
            self.laptop.kubectl("wait", f"pod/{name}", "--for=jsonpath={.status.containerStatuses[0].state.terminated}", "--timeout=3m")
            output = self.laptop.kubectl("logs", name)
            self.say("a pod as a client: " + name, expected in output, output=output)
            self.laptop.kubectl("delete", "pod", name)

    def faults(self) -> None:
        laptop, seconds = self.laptop, {}

        def done() -> tuple[int, int]:
            shards = sum(job["shards"]["successful"] for job in laptop.ask("gather list")["gathers"] if "HURRY" in job["leaf"])
            return shards, len(laptop.read("map.out"))

        @contextlib.contextmanager
        def step(name: str) -> Iterator[None]:
            began = time.monotonic()
            yield
            before = until("the cluster answers", done)
            until(f"both jobs go on after: {name}", lambda: all(now > then for now, then in zip(done(), before, strict=True)), 300)
            seconds[name] = round(time.monotonic() - began)

        def node_of(pod: str) -> str:
            return laptop.kubectl("get", "pod", pod, "-o", "jsonpath={.spec.nodeName}")

        with laptop.running("pipeline", PIPELINE) as pipeline, laptop.running("map", MAP) as mapping:
            for count in (2, 8):
                with step(f"{count} workers"):
                    laptop.scale(count)
            with step("no workers, then 3"):
                laptop.scale(0)
                until("both clients say why they wait", lambda: all("no worker node" in laptop.read(f"{name}.log") for name in ("pipeline", "map")))
                laptop.scale(3)
            with step("the leader's node is drained"):
                laptop.kubectl("drain", node := node_of(laptop.ask("leader")["name"]), "--delete-emptydir-data", "--force", "--timeout=5m")
            laptop.kubectl("uncordon", node)
            laptop.kubectl("rollout", "status", "statefulset/coterie", "--timeout=5m")
            # The node that fails has a job's root, and perhaps the member through which the laptop is connected.
            roots = {node_of(pod["spec"]["nodeName"]) for pod in laptop.ask("get pods")["items"] if pod["metadata"]["name"].endswith("-root")}
            entrance = node_of(re.findall(r"connected through (\S+)", laptop.read("connect.log"))[-1])
            self.cluster.power_off(node := entrance if entrance in roots else min(roots))
            try:
                with step("a node loses its power"):
                    laptop.kubectl("wait", "pods", "-l", WORKERS, f"--field-selector=spec.nodeName={node}", "--timeout=3m",
                                   "--for=jsonpath={.metadata.deletionTimestamp}")
                    laptop.await_workers(3)
                Path(self.cluster.shared, HURRY).touch()
                codes = [pipeline.wait(600), mapping.wait(600)]
            finally:
                self.cluster.power_on(node)
        equal = [laptop.read("pipeline.out") == laptop.run(SERIAL_PIPELINE), laptop.read("map.out") == laptop.run(SERIAL_MAP)]
        self.say("a pipeline and a map through scaling and faults", codes == [0, 0] and all(equal), exitCodes=codes, equal=equal,
                 secondsUntilProgress=seconds, lostConnection=node == entrance)

    def reruns(self) -> None:
        laptop = self.laptop

        def rerun(name: str, expected: int) -> None:
            laptop.kubectl("rollout", "status", "deployment/coterie-workers", "--timeout=5m")
            laptop.await_workers(3)
            is_equal = laptop.run(PIPELINE) == laptop.run(SERIAL_PIPELINE)
            reused = [job["reused"] for job in laptop.ask("gather list")["gathers"][-3:]]
            self.say(name, is_equal and reused == [expected] * 3, reused=reused, shards=SAMPLES)

        laptop.kubectl("delete", "pods", "--all")
        rerun("a rerun after every pod was replaced", SAMPLES)
        laptop.push_image("2")
        laptop.kubectl("rollout", "restart", "deployment/coterie-workers")
        rerun("a rerun after the image's tag was pushed again", 0)
