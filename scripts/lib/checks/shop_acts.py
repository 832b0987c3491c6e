"""The shop under traffic: while it is changed, and while it is left alone."""

import contextlib
import json
import re
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from checks.shop_cluster import Figures, Shop, in_background
from checks.shop_traffic import Act, Customers, judge_data, judge_logs
from cluster import BRIDGE_IP, Failure, until

OTLP_PORT, REDIS_PORT = 4318, 6379
SECOND_PROVIDER = ('"coterie:"', rf'''"otlp+http://{BRIDGE_IP}:{OTLP_PORT}", --multiline, '^\d{{4}}-' ''')
SWAPPED_SELECTORS = (("{selector: {redis: blue}", "{selector: {redis: swapped}"), ("{selector: {redis: green}", "{selector: {redis: blue}"),
                     ("{selector: {redis: swapped}", "{selector: {redis: green}"))
WORKLOADS = ("deployment/web", "leaderelection/dispatcher", "workqueue/packer", "statefulset/search-leaf", "deployment/search-root")
CALM_SECONDS, STATUS_SECONDS, SETTLE_SECONDS, SETTLE_POLL_SECONDS = 10, 3, 90, 2
#: A lagging replica applies no writes for this long, again and again.
LAG_SECONDS, LAG_PERIOD_SECONDS = 0.9, 1
ALL_HASHES = "local all = {} for _, key in ipairs(redis.call('keys', '*')) do all[key] = redis.call('hgetall', key) end return cjson.encode(all)"


@contextlib.contextmanager
def otlp_provider() -> Iterator[list[str]]:
    """A log provider outside the cluster. Yields the list of its records."""
    records: list[str] = []

    class Collector(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            for resource in json.loads(self.rfile.read(int(self.headers["Content-Length"])))["resourceLogs"]:
                records.extend(record["body"]["stringValue"] for scope in resource["scopeLogs"] for record in scope["logRecords"])
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: Any) -> None:
            """There is no access log."""

    with ThreadingHTTPServer((BRIDGE_IP, OTLP_PORT), Collector) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield records
        finally:
            server.shutdown()


def stored_records(shop: Shop) -> list[str]:
    """The log store keeps lines, so a stack trace is joined here."""
    lines: dict[str, list[str]] = {}
    for line in shop.coterie("logs", "--stored", "-l", "app=web", "-c", "app").splitlines():
        source, _, text = line.partition("] ")
        lines.setdefault(source, []).append(text)
    return [record for texts in lines.values() for record in re.split(r"\n(?=\d{4}-)", "\n".join(texts))]


def hashes(shop: Shop, server: str) -> dict[str, dict[str, str]]:
    return {key: dict(zip(words[::2], words[1::2], strict=True)) for key, words in json.loads(shop.redis(server, "eval", ALL_HASHES, "0")).items()}


def lagging(shop: Shop, server: str) -> contextlib.AbstractContextManager[Any]:
    """Without lag, a read from the replica would hardly ever be stale, whatever the ambassador does."""
    return shop.client().running(f"lag-{server}", "exec", f"{server}-0", "--", "redis-cli", "-r", "-1", "-i", str(LAG_PERIOD_SECONDS),
                                 "client", "pause", str(round(1000 * LAG_SECONDS)), "write")


def switch_over(shop: Shop, old: str = "blue", new: str = "green") -> None:
    """As the README does it."""
    shop.redis(old, "failover", "to", shop.client().json("get", "pod", f"{new}-0")["status"]["podIP"], str(REDIS_PORT))
    until(f"{new} is the master, and {old} its replica", lambda: [shop.redis(server, "role")[0] for server in (new, old)] == ["master", "slave"])
    shop.redis(new, "config", "rewrite")
    shop.apply(*SWAPPED_SELECTORS)
    shop.redis(old, "replicaof", "redis-master", str(REDIS_PORT))
    shop.redis(old, "config", "rewrite")


def await_read_at_replica(shop: Shop) -> None:
    shop.redis("replica", "config", "resetstat")
    until("the replica serves reads", lambda: "cmdstat_hgetall" in shop.client().run("exec", "replica-0", "--", "redis-cli", "info", "commandstats"))


def settled(judge: Callable[[], list[Figures]]) -> list[Figures]:
    """Jobs, rows and log records follow their order after a while. What is still missing after SETTLE_SECONDS counts as lost."""
    deadline = time.monotonic() + SETTLE_SECONDS
    while True:
        lines = judge()
        if not any(line["lost"] for line in lines) or time.monotonic() > deadline:
            return lines
        time.sleep(SETTLE_POLL_SECONDS)


def open_shop(shop: Shop, first: Act) -> Customers:
    shop.apply()
    until("the replicas have copied blue", lambda: all("connected" in shop.redis(server, "role") for server in ("green", "replica")))
    customers = Customers([node.ip for node in shop.nodes])
    customers.acts.append(first)
    return customers


def disturbed(shop: Shop) -> Iterator[Figures]:
    customers = open_shop(shop, Act("nothing happens", seconds=CALM_SECONDS))

    def play(name: str, action: Callable[[], object], may_fail: bool = False) -> None:
        customers.acts.append(Act(name, may_fail))
        begun = time.monotonic()
        action()
        time.sleep(CALM_SECONDS)
        customers.acts[-1].seconds = time.monotonic() - begun

    with otlp_provider() as otlp_records:
        with in_background(customers.run):
            with lagging(shop, "replica"):
                time.sleep(CALM_SECONDS)
                play("a new image is rolled out", lambda: shop.apply(("shop:1", "shop:2")))
                before_switch = customers.accepted
                play("the log provider is switched", lambda: shop.apply(SECOND_PROVIDER))
            play("Redis is switched over", lambda: switch_over(shop), may_fail=True)
            await_read_at_replica(shop)
            with lagging(shop, "blue"), lagging(shop, "replica"):
                play("the old master and the replica lag", lambda: time.sleep(CALM_SECONDS))
                play("the shop's pods are replaced whole", lambda: shop.restart(*WORKLOADS))
        yield from (act.figures() for act in customers.acts)
        if not any("stale elsewhere" in act.outcomes for act in customers.acts):
            raise Failure("no read has met the replica's lag, so the check of stale reads proves nothing")
        after_switch = sorted(set(customers.accepted) - set(before_switch))
        yield from settled(lambda: [*judge_data(customers.accepted, hashes(shop, "green")),
                                    judge_logs("the first provider", before_switch, stored_records(shop)),
                                    judge_logs("the second provider", after_switch, list(otlp_records))])


def listed(status: Any) -> list[Any]:
    """The problems and notices of `status --json`."""
    problems = status["problems"]
    return [*problems["items"], *problems.get("notices", {}).get("items", [])]


def healthy(shop: Shop, minutes: float) -> Iterator[Figures]:
    act = Act("nothing happens", seconds=60 * minutes)
    customers = open_shop(shop, act)
    found: dict[tuple[str, str], Any] = {}
    looks = 0
    with in_background(customers.run):
        deadline = time.monotonic() + act.seconds
        while time.monotonic() < deadline:
            for item in listed(shop.nodes[looks % len(shop.nodes)].client.json("status")):
                found.setdefault((item["kind"], item["object"]["name"]), item)
            looks += 1
            time.sleep(STATUS_SECONDS)
    yield act.figures()
    yield from settled(lambda: [*judge_data(customers.accepted, hashes(shop, "blue")),
                                judge_logs("the log store", customers.accepted, stored_records(shop))])
    yield {"statusCalls": looks, "holds": not found, "listed": list(found.values())}
