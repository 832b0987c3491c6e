"""The examples that keep data lose none in a restart, with a deleted pod, or with a dead host. The first run downloads Debian's packages."""

import itertools
import json
import re
import urllib.request
from functools import partial

import pytest
from checks import guestbook, servers
from checks.shop import shop_images
from checks.shop_acts import hashes
from checks.shop_cluster import WEB_PORT, in_background, request
from checks.shop_power import SERVERS
from checks.shop_traffic import order
from cluster import REPOSITORY, Cluster, Failure, is_ready, note, until, workspace

ROLLOUT_SECONDS, REQUEST_SECONDS, WRITE_PAUSE_SECONDS = 300, 20, 0.3
NOT_FOUND = 4
WORK_QUEUE = "cluster-configs/work-queue.yaml"


class Example(Cluster):
    """Three hosts that run an example. A subclass says how to write a number to it, and which numbers it has."""

    path: str
    #: The workloads that are restarted, and whose pods are deleted.
    workloads: tuple[str, ...]
    #: Whether it accepts writes while any one host is dead.
    fails_over = False

    def __init__(self, programs):
        super().__init__(programs, hosts=True)
        self.acknowledged = []
        self.write_error = "none"

    def coterie(self, *words):
        return self.client().run(*words, "--timeout", f"{ROLLOUT_SECONDS}s", seconds=2 * ROLLOUT_SECONDS)

    def execute(self, pod, *words, container=None):
        return self.client().run("exec", pod, *(["-c", container] if container else []), "--", *words)

    def pods(self, workload):
        """The names of its ready pods, which a rollout may change."""
        owner = workload.rpartition("/")[2]
        names = [pod["metadata"]["name"] for pod in self.client().json("get", "pods")["items"] if is_ready(pod)]
        if not (own := [name for name in names if name.rpartition("-")[0] == owner]):
            raise Failure(f"no pod of {owner} is ready")
        return own

    def apply(self):
        self.coterie("apply", "-f", str(REPOSITORY / self.path), "--wait")

    def living_address(self):
        return next(node.ip for node in self.nodes if node.is_running)

    def keep_writing(self, stop):
        for number in itertools.count(1):
            if stop.wait(WRITE_PAUSE_SECONDS):
                return
            try:
                self.write(number)
            except (Failure, OSError) as error:
                # A write may fail during a fault. `await_write` shows that they resume.
                self.write_error = str(error)
                continue
            self.acknowledged.append(number)

    def await_write(self):
        # The first of two writes may have begun before this call.
        count = len(self.acknowledged) + 2
        until("writes are acknowledged", lambda: len(self.acknowledged) >= count)

    def verify(self, event):
        self.apply()
        self.await_write()
        wanted = set(self.acknowledged)

        def is_whole():
            if any(lost := [sorted(wanted - set(map(int, copy))) for copy in self.copies()]):
                raise Failure(f"the copies lack {lost}")
            return True

        until(f"nothing is lost after {event}", is_whole)
        note(f"{self.path} has all {len(wanted)} writes after {event}")

    def restart(self, workload):
        for verb in ("restart", "status"):
            self.coterie("rollout", verb, workload)

    def lose_host(self, name):
        self.power_off(name)
        until(f"{name} is dead", lambda: any((member["name"], member["state"]) == (name, "dead") for member in self.client().json("members")["members"]))
        if self.fails_over:
            self.await_write()
        self.power_on(name)
        self.await_agreement()

    def faults(self):
        """Causes each fault, and then yields its name."""
        for workload in self.workloads:
            self.restart(workload)
            yield f"a restart of {workload}"
            for index, pod in enumerate(until(f"{workload} is ready", partial(self.pods, workload))):
                deletion = self.client().attempt("delete", "pod", pod)
                # A pod that the rollout has added may go by itself once another is replaced.
                if index > 0 and deletion.returncode == NOT_FOUND:
                    continue
                assert deletion.returncode == 0, deletion.stderr
                yield f"the deletion of {pod}"
        for name in self.names:
            self.lose_host(name)
            yield f"the death of {name}"

    def withstand_faults(self, images=None):
        self.enter_bridge()
        if images:
            self.coterie("image", "import", images)
        try:
            self.apply()
            with in_background(self.keep_writing):
                self.verify("the start")
                for event in self.faults():
                    self.verify(event)
        except Failure as error:
            commands = [["get", "pods"], *(["logs", workload, "--tail", "20"] for workload in self.workloads)]
            details = "\n".join(self.client().attempt(*words).stdout for words in commands)
            raise Failure(f"{error}\nthe last error of a write: {self.write_error}\n{details}") from None


class Sentinel(Example):
    path = "Examples/servers/redis.yaml"
    workloads = ("statefulset/redis", "statefulset/sentinel")
    servers = ("redis-0", "redis-1", "redis-2")
    fails_over = True

    def ask(self, server, command):
        return self.execute(server, "sh", "-c", f"REDISCLI_AUTH=$REDIS_PASSWORD redis-cli -e {command}").split()

    def write(self, number):
        script = f"printf 'sadd numbers {number}\\nwait 1 2000\\n' | timeout {REQUEST_SECONDS} redis-cli"
        answers = self.execute(self.pods("app")[0], "sh", "-c", script, container="app")
        if not re.fullmatch(r"1\n[12]\n", answers):
            raise Failure(answers)

    def copies(self):
        return [self.ask(server, "smembers numbers") for server in self.servers]

    def faults(self):
        yield from super().faults()
        for name in self.names:
            self.power_off(name)
        for name in self.names:
            self.network.renew_host(name)
        self.start(self.names)
        self.await_agreement()
        yield "a power cut of all hosts"
        master = next(server for server in self.servers if self.ask(server, "role")[0] == "master")
        for pod in (master, "sentinel-0"):
            self.execute(pod, "sh", "-c", "rm -r /data/*")
            self.coterie("delete", "pod", pod)
            yield f"the loss of the files of {pod}"


class Postgres(Example):
    path = "Examples/servers/postgres.yaml"
    workloads = ("statefulset/postgres",)

    def query(self, sql):
        return self.execute("postgres-0", "psql", "postgresql://postgres:example@postgres", "-qAtc", sql)

    def write(self, number):
        self.query(f"create table if not exists numbers (n int); insert into numbers values ({number})")

    def copies(self):
        return [self.query("table numbers").split()]


class Guestbook(Example):
    path = "Examples/guestbook/guestbook.yaml"
    workloads = ("statefulset/redis-leader", "deployment/redis-follower")

    def write(self, number):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        opener.open(f"http://{self.living_address()}:{guestbook.PORT}/", f"entry={number}".encode(), REQUEST_SECONDS).close()

    def copies(self):
        return [self.execute(pod, "redis-cli", "-e", "lrange", "entries", "0", "-1").split() for workload in self.workloads for pod in self.pods(workload)]


class Shop(Example):
    path = "Examples/shop"
    workloads = tuple(f"deployment/{server}" for server in SERVERS)

    def redis(self, server, *command):
        return json.loads(self.execute(self.pods(server)[0], "redis-cli", "-e", "--json", *command))

    def write(self, number):
        request(self.living_address(), WEB_PORT, f"/orders/{number}", order(number))

    def copies(self):
        for server in SERVERS:
            data = hashes(self, server)
            yield [key.removeprefix("order:") for key in data if key.startswith("order:")]
            yield data.get("packed", {})


class Thumbnails(Example):
    path = WORK_QUEUE
    workloads = ("workqueue/thumbnails",)
    fails_over = True

    def __init__(self, programs):
        super().__init__(programs)
        self.jobs = {}

    def write(self, number):
        self.jobs[number] = self.client().run("queue", "put", "thumbnails", "--keep-result", stdin=str(number)).strip()

    def copies(self):
        return [[number for number, job in list(self.jobs.items()) if self.client().attempt("queue", "result", job).returncode == 0]]


class Crawler(Example):
    """It makes its own writes."""

    path = "Examples/crawler/crawler.yaml"
    workloads = ("workqueue/fetcher", "leaderelection/scheduler")

    def pages(self):
        text = self.execute(self.pods("fetcher")[0], "python3", "/crawler/pages.py", container="worker")
        return {line.split()[0] for line in text.splitlines()}


@pytest.fixture(scope="module")
def images(request):
    """The directory with the images that the parameter lists."""
    with workspace() as directory:
        servers.make_images(str(directory / "images"), request.param.split())
        yield str(directory / "images")


@pytest.fixture(scope="module")
def images_of_shop():
    with shop_images(None) as directory:
        yield directory


@pytest.mark.long
@pytest.mark.parametrize(("kind", "images"), [(Sentinel, "redis"), (Postgres, "postgres-password"), (Guestbook, "redis webapp")], indirect=["images"])
def test_a_database_keeps_every_acknowledged_write(programs, kind, images):
    with kind(programs) as example:
        if kind is Postgres:
            servers.add_certificate(example.client())
        example.withstand_faults(images)


@pytest.mark.long
def test_the_shop_keeps_and_packs_every_order(programs, images_of_shop):
    with Shop(programs) as example:
        example.withstand_faults(images_of_shop)


@pytest.mark.long
def test_the_work_queue_finishes_every_job(programs):
    with Thumbnails(programs) as example:
        example.withstand_faults()


@pytest.mark.long
def test_the_crawler_keeps_every_page(programs):
    with Crawler(programs) as example:
        example.apply()
        for event in example.faults():
            example.apply()
            note(f"the crawler runs after {event}")
        until("all pages are there", lambda: example.pages() == {f"http://numbers/{number}" for number in range(1, 101)}, ROLLOUT_SECONDS)


def test_the_work_queue_can_use_a_config_map_and_a_secret_of_the_cluster(new_cluster):
    queue, scripts = (REPOSITORY / WORK_QUEUE).read_text().split("---\n")
    with new_cluster(1) as cluster:
        client = cluster.client()
        client.run("apply", "-f", "-", stdin=scripts)
        client.run("create", "secret", "generic", "words", "--from-literal", "greeting=ahoy")
        client.run("apply", "-f", "-", "--wait", stdin=queue.replace("value: hello", "valueFrom: {secretKeyRef: {name: words, key: greeting}}"))
        client.run("queue", "put", "thumbnails", stdin="picture")
        until("a worker greets", lambda: re.search("ahoy: .*: picture", client.run("logs", "workqueue/thumbnails")))
