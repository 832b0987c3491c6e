"""The shop's customers, and what became of their orders."""

import itertools
import json
import re
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from checks.shop_cluster import WEB_PORT, Figures, request

VISIT_SECONDS = 0.5
MOST_VISITORS = 64
READS_PER_ORDER, READ_SECONDS = 3, 0.05
NAMES = ["Acme; Inc.", 'Zoë "Z" Ås', "two\nlines", "李"]
EXPRESS_EVERY, UNKNOWN_COUPON_EVERY = 3, 5
SEARCHES = {
    "red": ["red-bowl", "red-cup", "red-kettle", "red-plate", "red-spoon"],
    "cup": ["blue-cup", "green-cup", "red-cup", "white-cup", "yellow-cup"],
    "piano": [],
}


def order(number: int) -> dict[str, str]:
    return {"name": f"{NAMES[number % len(NAMES)]} {number}", "total": f"{number}.50"}


def is_whole_record(number: int, text: str) -> bool:
    """Whether this is the order's log record, with nothing missing and nothing added."""
    if number % UNKNOWN_COUPON_EVERY:
        return bool(re.fullmatch(rf"\S+ \S+ order {number} accepted, with no coupon", text))
    return bool(re.fullmatch(rf"\S+ \S+ order {number} accepted, but its coupon is unknown\nTraceback.*(\n .*)+\nKeyError: 'C{number}'", text))


@dataclass
class Act:
    """What happened to the visits that began during one act."""

    name: str
    may_fail: bool = False
    seconds: float = 0
    accepted: list[int] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    #: A word for each answer, such as `stale`.
    outcomes: list[str] = field(default_factory=list)

    def figures(self) -> Figures:
        count = Counter(self.outcomes)
        is_right = not count["stale"] and not count["wrong"] and (self.may_fail or not self.errors)
        return {"act": self.name, "holds": is_right and bool(self.accepted), "seconds": round(self.seconds, 1),
                "requests": len(self.outcomes) + len(self.errors), "failed": len(self.errors), "wrong": count["wrong"],
                "readsInSamePod": count["fresh"] + count["stale"], "staleInSamePod": count["stale"],
                "staleInOtherPod": count["stale elsewhere"], "errors": sorted(set(self.errors))[:5]}


class Customers:
    """Each visitor places an order, reads it back, and searches. Visitors arrive at a fixed rate, however slow the shop is."""

    def __init__(self, addresses: list[str]) -> None:
        self.addresses = addresses
        self.acts: list[Act] = []

    def run(self, stop: threading.Event) -> None:
        with ThreadPoolExecutor(MOST_VISITORS) as pool:
            visits = []
            for number in itertools.count(1):
                if stop.wait(VISIT_SECONDS):
                    break
                visits.append(pool.submit(self.visit, number, self.acts[-1]))
        for visit in visits:
            visit.result()

    def visit(self, number: int, act: Act) -> None:
        address = self.addresses[number % len(self.addresses)]
        coupon = {} if number % UNKNOWN_COUPON_EVERY else {"coupon": f"C{number}"}
        word = list(SEARCHES)[number // len(self.addresses) % len(SEARCHES)]
        try:
            receipt = request(address, WEB_PORT, f"/orders/{number}", {**order(number), **coupon, "express": number % EXPRESS_EVERY == 0})
            act.accepted.append(number)
            act.outcomes.append("right" if receipt.get("accepted") == str(number) else "wrong")
            for _ in range(READS_PER_ORDER):
                time.sleep(READ_SECONDS)
                answer = request(address, WEB_PORT, f"/orders/{number}")
                place = "" if answer["pod"] == receipt["pod"] else " elsewhere"
                act.outcomes.append("stale" + place if answer["order"] is None else "fresh" + place if answer["order"] == order(number) else "wrong")
            act.outcomes.append("right" if request(address, WEB_PORT, f"/search/{word}")["products"] == SEARCHES[word] else "wrong")
        except OSError as error:
            act.errors.append(repr(error))

    @property
    def accepted(self) -> list[int]:
        return [number for act in self.acts for number in act.accepted]


def verdict(records: str, expected: list[int], is_right: Mapping[int, bool]) -> Figures:
    """`is_right` has an entry for each record that exists. A failed request may have left one too, which must also be right."""
    lost = [number for number in expected if number not in is_right]
    wrong = [number for number in is_right if not is_right[number]]
    return {"records": records, "holds": bool(expected) and not lost and not wrong, "expected": len(expected), "lost": len(lost),
            "wrong": len(wrong), "first": (lost + wrong)[:5]}


def judge_data(accepted: list[int], data: Mapping[str, Mapping[str, str]]) -> list[Figures]:
    """`data` has the hashes in Redis."""
    orders = {int(key.removeprefix("order:")): value for key, value in data.items() if key.startswith("order:")}
    packed = {int(key): total for key, total in data.get("packed", {}).items()}
    booked = {int(key): json.loads(row) for key, row in data.get("booked", {}).items()}
    return [
        verdict("orders", accepted, {number: value == order(number) for number, value in orders.items()}),
        verdict("queue jobs", accepted, {number: total == order(number)["total"] for number, total in packed.items()}),
        verdict("accounting rows", accepted, {number: row == order(number) for number, row in booked.items()}),
    ]


def judge_logs(provider: str, expected: list[int], records: Iterable[str]) -> Figures:
    found = defaultdict(list)
    for text in records:
        for number in re.findall(r"order (\d+) accepted", text):
            found[int(number)].append(is_whole_record(int(number), text))
    return verdict(f"log records at {provider}", expected, {number: all(copies) for number, copies in found.items()})
