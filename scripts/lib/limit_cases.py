"""For each limit of codegen/limits.py, a way to bring input of any size to a node. The tests and `scripts/bench limits` use them."""

import contextlib
import http.client
import json
import os
import runpy
import secrets
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster import REPOSITORY, TIMEOUT, Cluster

LIMITS: dict[str, Any] = runpy.run_path(str(REPOSITORY / "codegen/limits.py"))["LIMITS"]
#: Returns the refusal, or "" if the input was accepted.
Trial = Callable[["User", int], str]
Fields = dict[str, Any]
#: The tests' Python, which has what the client needs.
PYTHON = str(REPOSITORY / ".build/pytest/bin/python")
PATTERNS = "coterie.internal/v1alpha1"


def unique() -> str:
    return "x" + secrets.token_hex(4)


def names(count: int, form: str = "k{}") -> list[str]:
    return [form.format(number) for number in range(count)]


def repeated(option: str, count: int, form: str) -> list[str]:
    return [word for value in names(count, form) for word in (option, value)]


class User:
    """Uses a node with the HTTP API. Jobs and pods select a tag that no node has, so nothing starts."""

    def __init__(self, cluster: Cluster, *prefix: str) -> None:
        self.cluster, self.client, self.prefix = cluster, cluster.client(), prefix
        self.client.program[:0] = prefix

    def run(self, *words: str, stdin: str = "") -> str:
        done = self.client.attempt(*words, stdin=stdin)
        return f"exit code {done.returncode}: {done.stderr}" if done.returncode else ""

    def file(self, content: bytes, ending: str = "") -> str:
        (self.client.directory / (name := unique() + ending)).write_bytes(content)
        return name

    def scatter(self, *words: str, stdin: str = "") -> str:
        refusal = self.run("scatter", "--detach", "--name", name := unique(), "--leaf", "true", "--on", "no=node", *words, stdin=stdin)
        if not refusal:
            self.client.run("gather", "cancel", name)
        return refusal

    def apply(self, kind: str, version: str = "v1", **fields: Any) -> str:
        return self.run("apply", "-f", "-", stdin=json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": unique()}} | fields))

    def pod(self, container: Fields | None = None, **fields: Any) -> str:
        return self.apply("Pod", spec=pod_spec(container, **fields))

    def yaml(self, text: str) -> str:
        """Parses a ConfigMap with an unknown field. The schema's complaint about that field shows that the reader has accepted it."""
        refusal = self.run("validate", "-f", "-", stdin=f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: m}}\nextra: {text}\n")
        return "" if "unknown field" in refusal else refusal

    def post(self, path: str, body: object) -> str:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.cluster.nodes[0].http_port, timeout=TIMEOUT)) as link:
            with contextlib.suppress(ConnectionError):  # The node answers a long body before its end.
                link.request("POST", "/v1/" + path, body if isinstance(body, bytes) else json.dumps(body),
                             {"Authorization": "Bearer " + self.cluster.key.read_text().strip()})
            answer = link.getresponse()
            return f"status {answer.status}: {answer.read().decode()}" if answer.status >= 300 else ""

    def job(self, **fields: Any) -> str:
        return self.post("gathers", {"name": unique(), "leaf": "true", "index": 1, "nodeSelector": {"no": "node"}} | fields)

    def python(self, statement: str) -> str:
        environment = {"PYTHONPATH": str(REPOSITORY / "clients/python/src"), "COTERIE_KEY_FILE": str(self.cluster.key),
                       "COTERIE_URL": f"http://127.0.0.1:{self.cluster.nodes[0].http_port}", "HOME": str(self.client.directory)}
        program = f"import coterie; from itertools import *; cluster = coterie.connect(); {statement}"
        done = subprocess.run([*self.prefix, PYTHON, "-c", program], env=environment, cwd=self.client.directory,
                              capture_output=True, text=True, timeout=TIMEOUT, check=False)
        return done.stderr.splitlines()[-1] if done.returncode else ""


def pod_spec(container: Fields | None = None, **fields: Any) -> Fields:
    return {"nodeSelector": {"no": "node"}, "containers": [{"name": "c", "image": "localhost/host", "command": ["true"]} | (container or {})]} | fields


def variables(sizes: list[int]) -> Fields:
    return {"env": [{"name": f"V{number}", "value": "x" * size} for number, size in enumerate(sizes)]}


def parts(total: int, most: int) -> list[int]:
    return [min(most, total - done) for done in range(0, total, most)]


def folders(user: User, depth: int) -> str:
    os.makedirs(deepest := user.client.directory / (top := unique()) / ("d/" * depth))
    (deepest / "file").touch()
    return user.scatter("--index", "1", "--workdir", top)


def window(user: User, size: int) -> str:
    """A zstd frame with one line, which declares the next window of at least this size."""
    frame = b"\x28\xb5\x2f\xfd\x00" + bytes([max((size - 1).bit_length() - 10, 0) << 3]) + b"\x11\x00\x00a\n"
    return user.scatter("--lines", "1", "--decompress", "--input", user.file(frame, ".zst"))


def secret_variable(user: User, size: int) -> str:
    source = {"secretKeyRef": {"name": (name := unique()), "key": "k"}}
    documents = [{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"k": "x" * size}},
                 {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": pod_spec({"env": [{"name": "V", "valueFrom": source}]})}]
    return user.run("apply", "-f", "-", stdin="\n---\n".join(map(json.dumps, documents)))


def sources(user: User, count: int) -> str:
    """The command line looks for the jobs only after it has counted them."""
    refusal = user.scatter("--index", "1", *repeated("--after", count, "absent{}"))
    return "" if refusal.startswith("exit code 4") else refusal


def absent(refusal: str) -> str:
    """For a request about something that does not exist: the node has understood it, if it says so."""
    return "" if refusal.startswith(("exit code 4", "status 404")) or "not found" in refusal or "no pod" in refusal else refusal


def queue_job(user: User, size: int) -> str:
    user.client.run("queue", "set", "large", f"job-size={LIMITS['queueJobBytes'].maximum}")
    return user.post("queues/large/jobs", {"jobs": [{"body": "x" * size}]})


def append(user: User, size: int) -> str:
    return user.post("gathers", {"name": (name := unique()), "leaf": "true", "nodeSelector": {"no": "node"}, "open": True}) or user.post(
        f"gathers/{name}/shards?first=0", b"".join((part - 4).to_bytes(4, "big") + bytes(part - 4) for part in parts(size + -size % 4, 1 << 20)))


def tagged(user: User, tags: list[str]) -> str:
    """The agent checks its tags before it reads its key."""
    refusal = user.run("agent", "--data", unique(), "--key-file", "absent.key", *(f"--tag={tag}" for tag in tags))
    return "" if "absent.key" in refusal else refusal


def template() -> Fields:
    return {"metadata": {"labels": {"a": "b"}}, "spec": pod_spec()}


@dataclass(frozen=True)
class Case:
    trial: Trial
    #: A pattern for the refusal, if that does not have the table's words.
    says: str = ""
    #: How much of the limit the rest of the input may take, such as the encoding.
    slack: int = 0
    #: The largest input that the trial can make, if that is less than ten times the limit.
    most: int | None = None


CASES: dict[str, Case] = {
    "nameBytes": Case(lambda user, n: user.post("queues/q/jobs", {"jobs": [{"body": "x", "key": "k" * n}]})),
    "textBytes": Case(lambda user, n: user.job(leaf="x" * n), "a command is longer than 128 KiB", slack=1),
    "variables": Case(lambda user, n: user.scatter("--index", "1", *repeated("--env", n, "V{}=1"))),
    "requestBytes": Case(lambda user, n: user.post("queues/q/jobs", {"jobs": [{"body": "x" * part} for part in parts(n, 60_000)]}),
                         r"a command of \d+ bytes is over the limit of 4194304", slack=8_192, most=8_000_000),
    "queryBytes": Case(lambda user, n: absent(user.run("election", "show", "x" * n)), slack=3_600),
    "options": Case(lambda user, n: user.run("gather", "list", *["--state=running"] * (n - 2))),
    "shards": Case(lambda user, n: user.python(f"cluster.submit('true', args=iter(range({n})), on={{'no': 'node'}}).cancel()")),
    "leaves": Case(lambda user, n: user.scatter("--index", "1", "--parallel", str(n)), "--parallel.*1,?000"),
    "jobVariableBytes": Case(lambda user, n: user.job(env={"V": "x" * n})),
    "jobBytes": Case(lambda user, n: user.job(leaf="x" * min(n, 100_000), env={f"V{i}": "x" * (part * 3 // 4) for i, part in enumerate(parts(n, 100_000)[1:])}),
                     "the commands and the environment exceed 512 KiB", slack=2_048, most=4_000_000),
    "sources": Case(sources),
    "headerBytes": Case(lambda user, n: user.scatter("--lines", "1", "--header", "1", stdin="x" * (n - 1) + "\na\n"), "header is longer than 1 MiB"),
    "windowBytes": Case(window),
    "folderDepth": Case(folders, "more than 200 directories deep", most=900),
    "bracePatterns": Case(lambda user, n: user.scatter("--files", user.file(b"") + "{" + ",".join(["", *names(n - 1)]) + "}")),
    "sheetBytes": Case(lambda user, n: user.scatter("--rows", user.file(b"a\n" + b"".join(b"x" * (part - 1) + b"\n" for part in parts(n - 2, 50_000)))),
                       "exceeds 64 MiB|larger than 67108864", most=128 << 20),
    "rowBytes": Case(lambda user, n: user.scatter("--rows", user.file(b"a\n" + b"x" * n + b"\n")), "longer than 100 KiB", slack=64),
    "columns": Case(lambda user, n: user.scatter("--rows", user.file(f"{','.join(names(n))}\n{','.join(names(n, '{}'))}\n".encode())), "more than 1000 columns"),
    "manifestBytes": Case(lambda user, n: user.yaml("x" * (n - 59)), "larger than 4194304 bytes"),
    "manifestDepth": Case(lambda user, n: user.yaml("[" * (n - 1) + "]" * (n - 1)), "50", slack=1),
    "manifestValues": Case(lambda user, n: user.yaml("{" + ",".join(names(n // 2, "k{}: 1")) + "}"), "more than 100000 values", slack=12, most=300_000),
    "manifestItems": Case(lambda user, n: user.yaml(json.dumps([1] * n)), "more than 2000 items"),
    "manifestAliases": Case(lambda user, n: user.yaml("[&a 1" + ", *a" * n + "]"), "more than 1000 aliases"),
    "manifestTextBytes": Case(lambda user, n: user.yaml("[&a " + "x" * (n // 128) + ", *a" * 127 + "]"), "more than 8388608 bytes of text", slack=128),
    "configBytes": Case(lambda user, n: user.apply("ConfigMap", data={"k": "x" * n}), "more than the limit of 1048576", most=4_000_000),
    "files": Case(lambda user, n: user.run("create", "configmap", unique(), *repeated("--from-literal", n, "k{}=v"))),
    "secretVariableBytes": Case(secret_variable, most=120_000),
    "replicas": Case(lambda user, n: user.run("validate", "-f", "-", stdin=json.dumps({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"},
        "spec": {"replicas": n, "selector": {"matchLabels": {"a": "b"}}, "template": template()}})), "replicas.*1,?000"),
    "scheduleBytes": Case(lambda user, n: user.apply("CronJob", "batch/v1", spec={
        "schedule": ("0," * n)[: (n - 9) // 2 * 2] + "0" * (2 - n % 2) + " 0 1 1 *", "suspend": True,
        "jobTemplate": {"spec": {"template": {"spec": pod_spec(restartPolicy="Never")}}}})),
    "podBytes": Case(lambda user, n: user.pod(variables(parts(n, 100_000))), "the pod holds .* limit of 1048576|size of a pod", slack=512, most=4_000_000),
    "expansionBytes": Case(lambda user, n: user.pod({"env": variables([1_024])["env"], "args": ["$(V0)" * (part // 1_024) for part in parts(n, 65_536)]}),
                           "expand to more than 2 MiB", slack=2_048),
    "containers": Case(lambda user, n: user.pod(containers=[pod_spec({"name": name})["containers"][0] for name in names(n)]), "64"),
    "volumes": Case(lambda user, n: user.pod(volumes=[{"name": name, "emptyDir": {}} for name in names(n)])),
    "mounts": Case(lambda user, n: user.pod({"volumeMounts": [{"name": "v", "mountPath": path} for path in names(n, "/m{}")]},
                                           volumes=[{"name": "v", "emptyDir": {}}]), most=2_000),
    "ports": Case(lambda user, n: user.pod({"ports": [{"containerPort": 1 + number} for number in range(n)]})),
    "arguments": Case(lambda user, n: user.pod({"args": names(n)}), most=2_000),
    "execArguments": Case(lambda user, n: absent(user.run("exec", "absent", "--", *names(n)))),
    "labels": Case(lambda user, n: user.pod(nodeSelector=dict.fromkeys(names(n), "v"))),
    "listEntries": Case(lambda user, n: user.pod(hostAliases=[{"ip": "192.0.2.1", "hostnames": names(n)}]), most=2_000),
    "capabilities": Case(lambda user, n: user.pod({"securityContext": {"capabilities": {"drop": ["CHOWN"] * n}}})),
    "groups": Case(lambda user, n: user.pod(securityContext={"supplementalGroups": list(range(1, n + 1))}), "more than 31 groups"),
    "keyBytes": Case(lambda user, n: user.job(env={"V" * n: "1"})),
    "pathBytes": Case(lambda user, n: user.pod({"readinessProbe": {"httpGet": {"port": 1, "httpHeaders": [{"name": "A", "value": "x" * n}]}}}), "4096|4 KiB"),
    "queueJobBytes": Case(queue_job, most=8_000_000),
    "batchJobs": Case(lambda user, n: user.python(f"cluster.queue('q').put_many(repeat('x', {n}))")),
    "watchedQueues": Case(lambda user, n: "" if (refusal := user.run("queue", "reserve", *names(n))).startswith(("exit code 4", "exit code 6")) else refusal),
    "lockNameBytes": Case(lambda user, n: user.post(f"locks/{unique()}/acquire", {"holder": "x" * n}), slack=32),
    "jsonBytes": Case(lambda user, n: user.post("queues/q/jobs", b'{"jobs":[{"body":"x"}]}'.ljust(n)), "body is larger than 8 MiB"),
    "jsonDepth": Case(lambda user, n: refusal if "nesting" in (refusal := user.post("gathers", b"[" * n + b"]" * n)) else ""),
    "listItems": Case(lambda user, n: user.python(f"cluster.submit('true', grid=(f'V{{i}}=1' for i in range({n})), on={{'no': 'node'}}).cancel()")),
    "appendBytes": Case(append, "body is larger than 64 MiB", most=100 << 20),
    "workQueues": Case(lambda user, n: user.apply("WorkQueue", PATTERNS, spec={"queues": names(n), "workers": 0, "image": "localhost/host", "command": ["true"]}),
                       "1 to 32 different names"),
    "listeners": Case(lambda user, n: user.apply("Pod", metadata={"name": unique(), "annotations": {
        "coterie.internal/listen": ",".join(f"k0={2_000 + number}" for number in range(n))}},
        spec=pod_spec(containers=[pod_spec({"name": name})["containers"][0] for name in names(2)])), "more than 16 listeners"),
    "serviceShards": Case(lambda user, n: user.run("validate", "-f", "-", stdin=json.dumps({
        "apiVersion": PATTERNS, "kind": "ScatterGather", "metadata": {"name": "s"},
        "spec": {"service": {}, "index": n, "parallel": 2, "leaf": "cat"}})), "at most 10000 shards"),
    "permissions": Case(lambda user, n: user.run("credential", "create", *repeated("--allow", n, "queue:q{}")), "more than 64 permissions"),
    "tags": Case(lambda user, n: tagged(user, names(n, "k{}=v")), "at most 32 tags"),
    "tagBytes": Case(lambda user, n: tagged(user, ["k=" + "v" * (n - 1)]), "of 256 bytes"),
}

#: The limits whose case is a Swift test, because only a state machine reaches them quickly, or only the Swift client.
UNIT_TESTS: dict[str, Path] = {
    "credentials": Path("Tests/Services/CredentialsTests/CredentialMachineTests.swift"),
    "locks": Path("Tests/Services/LeasesTests/LeaseMachineTests.swift"),
    "keptJobs": Path("Tests/Services/ScatterJobsTests/JobPlaceTests.swift"),
    **dict.fromkeys(["pods", "allPodsBytes"], Path("Tests/Services/SchedulingTests/PodRuleTests.swift")),
}

#: The limits that have no case yet. Do not add to them.
WITHOUT_CASE: set[str] = {
    "streamShardBytes", "resultBytes", "checkpointBytes", "loginVariables", "loginBytes", "shippedFiles", "archiveDepth", "sharedPathBytes",
    "queueResultBytes", "putJobs", "lockInfo", "lockInfoBytes", "serviceRequestBytes", "serviceShardBytes",
    "serviceAnswerBytes", "runningJobs", "nodePods", "workloads", "objects", "allConfigBytes", "queues",
}
