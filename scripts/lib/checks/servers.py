"""Runs Examples/servers on three nodes: nginx with a resolver, PostgreSQL with TLS and two claims, and Redis with Sentinel behind the
ambassador. The servers' own clients say whether they work. Needs root, and a network for the first run."""

import json
import os
import re
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import debian_images
from cluster import REPOSITORY, Client, Cluster, Failure, install_packages, new_parser, require_root, workspace

# Root hands the directories to the user postgres, who creates a database that trusts local clients and asks all others for the password.
START = """#!/bin/sh
set -e
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA" "$POSTGRES_INITDB_WALDIR" /var/run/postgresql
    chown -R postgres "$PGDATA" "$POSTGRES_INITDB_WALDIR" /var/run/postgresql
    chmod 700 "$PGDATA"
    exec setpriv --reuid postgres --regid postgres --keep-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" | initdb --no-sync --pwfile /dev/stdin --waldir "$POSTGRES_INITDB_WALDIR" >/dev/null
    echo 'hostssl all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec "$@"
"""


def make_images(directory: str, names: list[str]) -> None:
    install_packages("images")
    recipes: dict[str, Any] = debian_images.IMAGES
    recipes["postgres-password"] = {**recipes["postgres"], "files": {"usr/local/bin/start": (None, 0o755, START)}}
    debian_images.make(directory, names)


def add_certificate(client: Client) -> None:
    """Makes the Secret postgres-tls."""
    key, certificate = Path(client.directory, "tls.key"), Path(client.directory, "tls.crt")
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=postgres",
                    "-keyout", key, "-out", certificate], check=True, capture_output=True, timeout=60)
    client.run("apply", "-f", "-", stdin=json.dumps({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "postgres-tls"}, "type": "kubernetes.io/tls",
        "stringData": {"tls.key": key.read_text(), "tls.crt": certificate.read_text()}}))


class Trial:
    def __init__(self, client: Client) -> None:
        self.client = client
        self.directory = client.directory
        self.failures = 0

    def coterie(self, *words: str, text: str = "", check: bool = True) -> str:
        done = self.client.attempt(*words, stdin=text, seconds=400)
        output = (done.stdout + done.stderr).strip()
        if check and done.returncode != 0:
            raise Failure(f"coterie {' '.join(words)}: {output}")
        return output

    def apply(self, name: str) -> None:
        self.coterie("apply", "-f", f"{REPOSITORY}/Examples/servers/{name}.yaml", "--wait", "--timeout", "3m")

    def address(self, pod: str) -> str:
        return str(json.loads(self.coterie("get", "pod", pod, "-o", "json"))["status"]["podIP"])

    def expect(self, name: str, ask: Callable[[], Any], wanted: Any, seconds: float = 0) -> None:
        """Asks until the answer is the wanted one, and prints a line about it."""
        begun = time.monotonic()
        while True:
            try:
                answer = ask()
            except (OSError, Failure) as error:
                answer = str(error)
            if answer == wanted or time.monotonic() - begun >= seconds:
                break
            time.sleep(0.3)
        self.failures += answer != wanted
        print(json.dumps({"trial": name, "works": answer == wanted, "answer": answer, "seconds": round(time.monotonic() - begun, 1)}), flush=True)

    def nginx(self) -> None:
        self.apply("nginx")
        front = self.address("front")

        def answers(service: str) -> list[str]:
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            return sorted({opener.open(f"http://127.0.0.1:30080/{service}", timeout=20).read().decode() for _ in range(30)})

        for service in ("back", "each"):
            self.expect(f"nginx resolves the Service {service}", lambda: answers(service), [f"back-{n} {front}" for n in range(2)], 30)  # noqa: B023
        self.coterie("scale", "deployment/back", "--replicas", "3")
        self.expect("nginx finds a new pod", lambda: answers("each"), [f"back-{n} {front}" for n in range(3)], 60)

    def postgres(self) -> None:
        add_certificate(self.client)
        self.apply("postgres")

        def query(sql: str, password: str = "example") -> str:
            url = f"postgresql://postgres:{password}@postgres?sslmode=verify-full&sslrootcert=/tls/tls.crt"
            return self.coterie("exec", "postgres-0", "--", "psql", url, "-qAtc", sql, check=False)

        self.expect("PostgreSQL speaks TLS and sees its client", lambda: query("select ssl, inet_client_addr() from pg_stat_ssl where pid = pg_backend_pid()"),
                    f"t|{self.address('postgres-0')}", 30)
        self.expect("PostgreSQL refuses a wrong password", lambda: "password authentication failed" in query("select 1", "wrong"), True)
        query("create table kept as select 42")
        self.coterie("delete", "pod", "postgres-0")
        self.expect("PostgreSQL keeps its data in both claims", lambda: query("table kept"), "42", 90)

    def redis(self) -> None:
        self.apply("redis")

        def ask(pod: str, *words: str) -> str:
            if pod.startswith("sentinel"):
                return self.coterie("exec", pod, "--", "redis-cli", "-p", "26379", "--no-auth-warning", "-a", "another", *words)
            return self.coterie("exec", "app-0", "-c", "app", "--", "redis-cli", *([] if pod == "app" else ["-h", pod + ".redis"]), *words)

        def known(kind: str) -> list[list[str]]:
            return [sorted(re.findall(r"^ip\n(.*)", ask(f"sentinel-{n}", "sentinel", kind, "main"), re.M)) for n in range(3)]

        def readers() -> list[bool]:
            ask("app", "-r", "100", "get", "key")
            return ["cmdstat_get:" in ask(f"redis-{n}", "info", "commandstats") for n in range(3)]

        replicas = sorted(self.address(f"redis-{n}") for n in (1, 2))
        peers = [sorted(self.address(f"sentinel-{m}") for m in range(3) if m != n) for n in range(3)]
        self.expect("the Sentinels find the replicas", lambda: known("replicas"), [replicas] * 3, 60)
        self.expect("the Sentinels find each other", lambda: known("sentinels"), peers, 60)
        self.expect("a write passes", lambda: ask("app", "set", "key", "before"), "OK", 30)
        self.expect("both replicas get reads", lambda: readers()[1:], [True, True], 30)
        self.expect("FLUSHALL is denied", lambda: [ask("app", "flushall") == "OK", ask("redis-0", "get", "key")], [False, "before"])
        self.expect("a client needs the password", lambda: self.coterie(
            "exec", "app-0", "-c", "app", "--", "env", "-u", "REDISCLI_AUTH", "redis-cli", "get", "key")[:6], "NOAUTH")
        # A deleted master would be back before the Sentinels notice. This one stops answering for good.
        ask("redis-0", "client", "pause", "600000", "all")
        self.expect("a replica is promoted", lambda: ask("sentinel-0", "sentinel", "get-master-addr-by-name", "main").split()[0] in replicas, True, 90)
        self.expect("the ambassador follows", lambda: ask("app", "set", "key", "after", "get"), "before", 30)
        self.expect("reads see the new master's data", lambda: ask("app", "-r", "20", "get", "key").split(), ["after"] * 20, 30)


def main() -> int:
    parser = new_parser(__doc__)
    names = ["nginx", "postgres", "redis"]
    parser.add_argument("--images", type=os.path.abspath, help="a directory for the images, which are made only if it does not exist")
    parser.add_argument("--only", nargs="*", choices=names, default=names)
    options = parser.parse_args()
    require_root()
    with workspace() as directory:
        images = options.images or str(directory / "images")
        if not os.path.exists(images):
            make_images(images, ["nginx", "redis", "postgres-password"])
        if not options.only:
            return 0
        with Cluster(options.binaries, 3, directory=directory) as cluster:
            trial = Trial(cluster.client())
            try:
                trial.coterie("image", "import", images)
                for name in options.only:
                    getattr(trial, name)()
            except Failure as error:
                raise Failure(f"{error}\n{trial.coterie('get', 'pods', check=False)}") from None
    return 1 if trial.failures else 0
