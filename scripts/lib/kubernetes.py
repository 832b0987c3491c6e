"""scripts/check kubernetes: Coterie as a StatefulSet, its jobs, and the six patterns from `coterie expand --for kubernetes`, under Pod Security `restricted`.

Three real nodes are drained, cut off or lose power; unsynced writes survive that. The output of small pods is compared between Kubernetes
and Coterie. `--only converted` checks just the results of the converted ScatterGather. Needs root and micromamba.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import tarfile
import time

import debian_images
import image_archive
import kubernetes_cluster
import kubernetes_converted
import kubernetes_fields
import kubernetes_jobs
import kubernetes_node_loss
import kubernetes_shop
import small_pods

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
# Debian with what the examples call: a shell, awk, redis-cli, xz and Python. The servers of two examples run from it, too.
TOOLS = "docker.io/debian/tools:12"
debian_images.IMAGES["tools"] = {"packages": "redis-server netcat-openbsd python3 xz-utils", "config": {"Cmd": ["bash"]}}

SERVERS = """
apiVersion: v1
kind: Pod
metadata: {name: servers, labels: {app: servers}}
spec:
  securityContext: {runAsNonRoot: true, runAsUser: 1000, seccompProfile: {type: RuntimeDefault}}
  containers:
%s
---
apiVersion: v1
kind: Service
metadata: {name: servers}
spec: {clusterIP: None, selector: {app: servers}, publishNotReadyAddresses: true}
""" % "".join(f"""
    - name: {name}
      image: {TOOLS}
      command: {json.dumps(command)}
      securityContext: {{allowPrivilegeEscalation: false, capabilities: {{drop: [ALL]}}}}
""" for name, command in {
    "master": ["redis-server", "--port", "7101", "--protected-mode", "no", "--save", ""],
    "replica1": ["redis-server", "--port", "7102", "--protected-mode", "no", "--save", "", "--replicaof", "127.0.0.1", "7101"],
    "replica2": ["redis-server", "--port", "7103", "--protected-mode", "no", "--save", "", "--replicaof", "127.0.0.1", "7101"],
    "otlp": ["nc", "-lk", "0.0.0.0", "4318"],
    "logs": ["nc", "-lk", "0.0.0.0", "5170"]}.items())


class Trial:
    def __init__(self, cluster, binaries=None, namespace="trial"):
        self.cluster = cluster
        self.namespace = namespace
        self.binaries = binaries or os.path.join(ROOT, ".build/release")
        self.fails = 0

    def kubectl(self, *words, **options):
        return self.cluster.kubectl("--namespace", self.namespace, *words, **options)

    def coterie(self, *words, **options):
        return self.kubectl("exec", "-i", "coterie-0", "--", "coterie", *words, **options)

    def say(self, name, works, **facts):
        self.fails += not works
        print(json.dumps({"trial": name, "works": works, **facts}), flush=True)

    def until(self, test, seconds=60, pause=0.2):
        """How long it took until the test held; None if it never did."""
        begun = time.monotonic()
        while time.monotonic() - begun < seconds:
            try:
                if test():
                    return round(time.monotonic() - begun, 1)
            except (RuntimeError, subprocess.TimeoutExpired):
                pass
            time.sleep(pause)
        return None

    def logs(self, what, container, *words):
        return self.kubectl("logs", what, "-c", container, *words)

    # The trials, in order

    def start(self):
        self.cluster.kubectl("create", "namespace", self.namespace)
        self.cluster.kubectl("label", "namespace", self.namespace, "pod-security.kubernetes.io/enforce=restricted")
        key = self.cluster.coterie("keygen", "--for", "kubernetes")
        self.kubectl("create", "-f", "-", input=key)
        self.kubectl("apply", "-k", os.path.join(ROOT, "cluster-configs/kubernetes"))
        ready = self.until(lambda: self.kubectl("get", "statefulset", "coterie", "-o", "jsonpath={.status.readyReplicas}") == "3", 120)
        self.say("three nodes", ready is not None, secondsToReady=ready)

    def pattern(self, name, check, change=lambda text: text, seconds=90):
        with open(os.path.join(ROOT, f"cluster-configs/{name}.yaml")) as file:
            self.deploy(name, change(file.read()), check, seconds)

    def deploy(self, name, manifest, check, seconds=90):
        objects = self.coterie("expand", "--for", "kubernetes", "--image", TOOLS, "-f", "-", input=manifest)
        self.kubectl("apply", "--dry-run=server", "--validate=strict", "-f", "-", input=objects)
        self.kubectl("apply", "-f", "-", input=objects)
        worked = self.until(check, seconds)
        warnings = [] if worked is not None else self.kubectl(
            "get", "events", "--field-selector", "type=Warning", "--no-headers", "--sort-by", ".lastTimestamp").splitlines()[-5:]
        self.say(name, worked is not None, secondsToWork=worked, **({"lastWarnings": warnings} if warnings else {}))

    def containers(self):
        """The small pods, in a namespace without Pod Security and on a local cluster of Coterie."""
        archive = self.cluster.path("small.tar")
        small_pods.write_images(archive)
        self.cluster.import_image(archive)
        self.cluster.kubectl("create", "namespace", "small")
        # Pods are refused until the namespace has its account.
        self.until(lambda: self.cluster.kubectl("--namespace", "small", "get", "serviceaccount", "default"))
        theirs = small_pods.outputs(lambda words, text: self.cluster.kubectl("--namespace", "small", *words, input=text), list(small_pods.CASES))
        ours = small_pods.on_own_cluster(self.binaries, archive)
        for name, case in small_pods.CASES.items():
            self.say("container: " + name, ours[name] == (case.differs or theirs[name]), kubernetes=theirs[name], coterie=ours[name])

    def leaders(self):
        pods = self.kubectl("get", "pods", "-l", "app=reporter", "-o", "name").split()
        return [pod for pod in pods if "leads" in self.logs(pod, "app", "--tail", "1")]

    def done_jobs(self):
        """The numbers of the jobs that the workers have printed."""
        text = self.kubectl("logs", "-l", "app.kubernetes.io/instance=thumbnails", "-c", "worker", "--tail", "-1")
        return [int(number) for number in re.findall(r"item \d+ of thumbnails: (\d+)", text)]

    def patterns(self):
        self.kubectl("apply", "-f", "-", input=SERVERS)
        # The examples name servers on their host. As their comments say, they have to be changed to those that there are.
        def servers(text):
            return re.sub(r"127\.0\.0\.1:(7101|7102|7103|5170)", r"servers:\1", text)

        self.pattern("leader-election", lambda: len(self.leaders()) == 1)
        self.coterie("queue", "put", "thumbnails", "--lines", "-", input="".join(f"{n}\n" for n in range(20)))
        self.pattern("work-queue", lambda: sorted(self.done_jobs()) == list(range(20)))
        self.pattern("adapter", lambda: "celsius{" in self.logs("deployment/meter", "app", "--tail", "4"))
        self.pattern("ambassador-redis", lambda: re.fullmatch(r"(\d+)\s+\1\s*", self.logs("deployment/shop", "app", "--tail", "2")), servers)
        self.pattern("sidecar-logs", lambda: '"file":"access.log"' in self.logs("pod/servers", "logs", "--tail", "20").replace(" ", "")
                     or "GET /item" in self.logs("pod/servers", "logs", "--tail", "20"), servers)

    def converted(self):
        kubernetes_converted.Converted(self, TOOLS).results()

    def converted_use(self):
        kubernetes_converted.Converted(self, TOOLS).use()

    def fields(self):
        """Options that the examples do not use. They work, or `expand` says why they cannot."""
        self.kubectl("apply", "-f", "-", input=SERVERS)
        self.deploy("adapter --report, --field", kubernetes_fields.REPORT,
                    lambda: self.logs("deployment/report", "app").splitlines() == ["id,name", '2,"Acme, Inc."'])
        self.deploy("ambassador --no-read-your-writes, --max-lag", kubernetes_fields.AMBASSADOR,
                    lambda: "OK\nblue" in self.logs("deployment/cache", "app"))
        self.deploy("sidecar --multiline, workload in OTLP", kubernetes_fields.SIDECAR,
                    lambda: all(part in self.logs("pod/servers", "otlp") for part in (r"1 failed\n  at main", "deployment/traced")))
        for queue in ("mail", "sms"):
            self.coterie("queue", "put", queue, "--lines", "-", input=f"for-{queue}\n")
        self.deploy("several queues", kubernetes_fields.work_queue(),
                    lambda: {"mail for-mail", "sms for-sms"} <= set(self.logs("deployment/mixed", "worker").splitlines()))
        for name, (manifest, reason) in kubernetes_fields.REFUSED.items():
            done = self.coterie("expand", "--for", "kubernetes", "-f", "-", input=manifest, check=False)
            self.say("refused: " + name, done.returncode == 2 and not done.stdout and reason in done.stderr, reason=done.stderr.splitlines()[:1])

    def standing(self):
        """A standing service with two replicas answers every request while its leaves are replaced."""
        def leaves(field):
            return self.kubectl("get", "statefulset", "shards-leaf", "-o", f"jsonpath={{.status.{field}}}")

        def failure(text):
            address = self.kubectl("get", "service", "shards", "-o", "jsonpath={.spec.clusterIP}")
            done = self.cluster.execute("curl", "-sS", "--noproxy", "*", "--max-time", "20", "-d", text, f"http://{address}/", check=False)
            return None if done.stdout == f"0 {text}\n1 {text}\n" else done.stdout + done.stderr or "an empty answer"

        self.deploy("service.replicas", kubernetes_fields.STANDING, lambda: leaves("availableReplicas") == "2" and not failure("first"), 180)
        old = leaves("currentRevision")
        self.kubectl("rollout", "restart", "statefulset/shards-leaf")
        results = []

        def replaced():
            results.extend(failure(f"request-{len(results)}") for _ in range(3))
            return leaves("currentRevision") != old
        seconds = self.until(replaced, 240)
        failures = list(filter(None, results))
        self.say("rollout of shard replicas", seconds is not None and not failures, seconds=seconds, requests=len(results),
                 failed=len(failures), firstFailures=failures[:3])

    def credentials(self):
        """What a worker may do with the credential of its pod, beside its work."""
        worker = self.kubectl("get", "pods", "-l", "app.kubernetes.io/instance=thumbnails", "-o", "name").split()[0]
        allowed = []
        orders = ["status", "queue put thumbnails -", "queue put other -", "queue list", "queue peek other", "queue purge thumbnails",
                  "election list", "election show reporter", "elect reporter -- true", "get pods", "apply -f /scripts/work.sh", "events", "credential list",
                  "key list", "scatter --leaf id --index 1", "snapshot save /tmp/x", "cordon coterie-0", "image list"]
        for order in orders:
            # `elect` goes on trying, so it is ended after a while.
            done = self.kubectl("exec", "-i", worker, "-c", "worker", "--", "timeout", "8", "/run/coterie/bin/coterie", "--timeout", "5s",
                                *order.split(), input="x", check=False)
            if done.returncode == 0:
                allowed.append(order)
        token = self.kubectl("exec", worker, "-c", "worker", "--", "ls", "/var/run/secrets/kubernetes.io", check=False)
        self.say("credential of a worker", not allowed and token.returncode != 0, tried=len(orders), allowed=allowed)

    def alone(self):
        """Elections and scatter-gather in a namespace without a Coterie cluster."""
        place = ["--namespace", "alone"]
        self.cluster.kubectl("create", "namespace", "alone")
        self.cluster.kubectl("label", "namespace", "alone", "pod-security.kubernetes.io/enforce=restricted")
        self.cluster.kubectl(*place, "create", "-f", "-", input=self.cluster.coterie("keygen", "--for", "kubernetes", "--secret", "words-coterie"))
        for name, options in (("leader-election", ["--lease", "kubernetes"]), ("scatter-gather", ["--without-secrets"])):
            with open(os.path.join(ROOT, f"cluster-configs/{name}.yaml")) as file:
                objects = self.cluster.coterie("expand", "--for", "kubernetes", "--image", TOOLS, *options, "-f", "-", input=file.read())
            self.cluster.kubectl(*place, "apply", "-f", "-", input=objects)

        def one_leads():
            pods = self.cluster.kubectl(*place, "get", "pods", "-l", "app=reporter", "-o", "name").split()
            said = [self.cluster.kubectl(*place, "logs", pod, "-c", "app", "--tail", "1") for pod in pods]
            return sorted("leads" in line for line in said) == [False, False, True]
        elected = self.until(one_leads)
        scattered = self.until(lambda: kubernetes_converted.is_exact(self.cluster.kubectl(*place, "logs", "job/words")), 120)
        self.say("without a Coterie cluster", None not in (elected, scattered), oneLeaderSeconds=elected, scatterSeconds=scattered)

    def operations(self):
        self.kubectl("scale", "deployment/thumbnails", "--replicas", "5")
        scaled = self.until(lambda: self.kubectl("get", "deployment", "thumbnails", "-o", "jsonpath={.status.readyReplicas}") == "5")
        self.say("kubectl scale", scaled is not None, seconds=scaled)
        self.kubectl("rollout", "restart", "statefulset/coterie", "deployment/reporter")
        self.kubectl("rollout", "status", "statefulset/coterie", "--timeout", "3m", timeout=200)
        done = self.kubectl("rollout", "status", "deployment/reporter", "--timeout", "2m", timeout=200)
        self.say("kubectl rollout restart", "successfully" in done)

    def replacement(self):
        """All nodes of Coterie end at once, and come back with other addresses, while 200 jobs wait and an election is held."""
        first = 1000
        self.coterie("queue", "put", "thumbnails", "--lines", "-", input="".join(f"{n}\n" for n in range(first, first + 200)))
        self.coterie("queue", "pause", "thumbnails", "1s")
        before = self.kubectl("get", "pods", "-l", "app.kubernetes.io/name=coterie", "-o", "jsonpath={.items[*].status.podIP}")
        more = "".join(f"{n}\n" for n in range(first + 200, first + 300))
        begun = time.monotonic()
        self.kubectl("delete", "pod", "coterie-0", "coterie-1", "coterie-2", "--grace-period", "1", "--wait=true")
        put = self.until(lambda: self.coterie("queue", "put", "thumbnails", "--lines", "-", input=more, timeout=20), 60)
        wanted = set(range(first, first + 300))
        done = self.until(lambda: wanted <= set(self.done_jobs()), 60)
        working = round(time.monotonic() - begun, 1)
        leads = self.until(lambda: len(self.leaders()) == 1, 60)
        electing = round(time.monotonic() - begun, 1)
        after = self.kubectl("get", "pods", "-l", "app.kubernetes.io/name=coterie", "-o", "jsonpath={.items[*].status.podIP}")
        works = None not in (put, done, leads) and not set(before.split()) & set(after.split())
        self.say("all nodes replaced at once", works and working <= 15, allJobsDoneSeconds=working, oneLeaderSeconds=electing,
                 jobs=300, lost=len(wanted - set(self.done_jobs())), addresses=[before, after])

    def power(self):
        self.node_loss("power-loss", self.cluster.power_off, self.cluster.power_on)

    def link(self):
        self.node_loss("cut-link", lambda node: self.cluster.set_link(node, False), lambda node: self.cluster.set_link(node, True))

    def node_loss(self, name, fail, repair):
        self.in_namespace(name, lambda trial: kubernetes_node_loss.NodeLoss(trial, TOOLS).run(name, fail, repair))

    def shop(self):
        kubernetes_shop.load_images(self.cluster)
        self.in_namespace("shop", kubernetes_shop.run)

    def jobs(self):
        # A drain would evict the other trials' pods too, and wait for their disruption budget.
        self.kubectl("delete", "namespace", self.namespace, "alone", "small", "--ignore-not-found", timeout=300)
        kubernetes_jobs.Jobs(self.cluster, self.say).run()

    def in_namespace(self, name, run):
        trial = Trial(self.cluster, self.binaries, name)
        try:
            trial.start()
            run(trial)
        finally:
            self.fails += trial.fails
            trial.kubectl("delete", "namespace", name, "--wait=false")

    def election(self, runs=7):
        """The holder of a Lease is killed: how long until another has it? Beside it client-go with its defaults, in kube-scheduler."""
        account = self.cluster.account(self.namespace)
        self.cluster.kubectl("create", "role", "elector", "--verb=get,create,patch", "--resource=leases.coordination.k8s.io", "-n", self.namespace)
        self.cluster.kubectl("create", "rolebinding", "elector", "--role=elector", f"--serviceaccount={self.namespace}:default", "-n", self.namespace)

        def coterie(number):
            return self.cluster.spawn([self.cluster.program, "elector", "--election", "race", "--lease", "kubernetes", "--ttl", "5s", "--account",
                                       account, "--listen", f"127.0.0.1:{4100 + number}"],
                                      KUBERNETES_SERVICE_HOST="10.96.0.1", KUBERNETES_SERVICE_PORT="443", COTERIE_POD=f"candidate-{number}")

        def client_go(number):
            return self.cluster.spawn([kubernetes_cluster.PROGRAMS + "/bin/kube-scheduler", "--kubeconfig=" + self.cluster.path("kubeconfig"),
                                       "--leader-elect=true", "--leader-elect-resource-name=race-go", "--leader-elect-resource-namespace=" + self.namespace,
                                       f"--secure-port={11000 + number}", "--cert-dir=" + self.cluster.path("certificates")])

        def holder(lease):
            return self.kubectl("get", "lease", lease, "-o", "jsonpath={.spec.holderIdentity}", check=False).stdout

        def race(lease, start):
            times = []
            leading = start(0)
            self.until(lambda: holder(lease), 60)
            for number in range(1, runs + 1):
                waiting = start(number)
                # Long enough to have seen the lease, and not always at the same point between two renewals.
                time.sleep(4 + 0.37 * number)
                old = holder(lease)
                begun = time.monotonic()
                leading.kill()
                if self.until(lambda: holder(lease) not in (old, ""), 60, 0.02) is None:
                    self.say("election " + lease, False)
                    break
                times.append(round(time.monotonic() - begun, 2))
                leading.wait()
                leading = waiting
            leading.kill()
            return sorted(times)

        ours, theirs = race("race", coterie), race("race-go", client_go)
        middle = [times[len(times) // 2] for times in (ours, theirs)]
        self.say("holder killed, next leader", middle[0] <= middle[1] / 2, seconds=ours, clientGoSeconds=theirs,
                 medians=middle, ratio=round(middle[0] / middle[1], 2))


def tools_image(cluster):
    directory = cluster.path("tools")
    debian_images.make(directory, ["tools"])
    archive = cluster.path("tools.tar")
    with tarfile.open(archive, "w") as file:
        file.add(directory, ".")
    return cluster.import_image(archive)[TOOLS]


def coterie_image(cluster, binaries):
    """Makes the image of scripts/package from the static programs in a directory, and returns its archive."""
    program, console = (os.path.join(binaries, name) for name in ("coterie-static", "coterie-console-static"))
    version = json.loads(kubernetes_cluster.run(program, "version", "--json", timeout=30))["version"]
    archive = cluster.path("coterie.tar")
    image_archive.write_coterie(archive, "coterie:" + version, program, console if os.path.exists(console) else None)
    return archive


def load_coterie(cluster, image):
    cluster.import_image(image)
    cluster.take_program(image)


def main():
    parser = argparse.ArgumentParser(prog="scripts/check kubernetes", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    trials = ["alone", "patterns", "converted", "converted_use", "fields", "standing", "credentials", "operations", "replacement", "election",
              "containers", "power", "link", "shop", "jobs"]
    parser.add_argument("--only", nargs="+", choices=trials, default=trials)
    source = parser.add_mutually_exclusive_group()
    source.add_argument("--image", type=os.path.abspath)
    source.add_argument("--binaries", type=os.path.abspath, metavar="DIR", help="make the image from the static programs in DIR")
    options = parser.parse_args()
    if options.binaries and not os.path.exists(options.binaries + "/coterie-static"):
        parser.error(f"{options.binaries} has no coterie-static, which scripts/build-release makes")
    if os.geteuid() != 0:
        sys.exit("scripts/check kubernetes: needs root")
    image = options.image
    if not image and not options.binaries:
        lines = subprocess.run([os.path.join(ROOT, "scripts/package"), "--no-build"], check=True, stdout=subprocess.PIPE, text=True).stdout.split()
        image = next(line for line in lines if "image" in os.path.basename(line))
    cluster = kubernetes_cluster.Cluster()
    try:
        cluster.up()
        load_coterie(cluster, image or coterie_image(cluster, options.binaries))
        tools_image(cluster)
        trial = Trial(cluster, options.binaries)
        trial.start()
        for name in trials:
            if name in options.only:
                try:
                    getattr(trial, name)()
                except (RuntimeError, subprocess.TimeoutExpired) as error:
                    trial.say(name, False, error=str(error)[-600:])
    finally:
        cluster.down()
    sys.exit(1 if trial.fails else 0)


if __name__ == "__main__":
    main()
