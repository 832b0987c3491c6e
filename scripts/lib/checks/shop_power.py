"""The shop while its hosts lose their power, and when its master loses its volume."""

import time
from collections.abc import Iterator

from checks.shop_acts import SWAPPED_SELECTORS, hashes, open_shop, settled, switch_over
from checks.shop_cluster import WEB_PORT, Figures, Shop, in_background, request
from checks.shop_traffic import Act, Customers, judge_data, order, verdict
from cluster import Failure, until

SERVERS = ("blue", "green", "replica")
ORDERS_PER_ACT = 5
#: Longer than the cluster takes to replace a dead host's pods.
OUTAGE_SECONDS = 15


def await_orders(customers: Customers) -> None:
    count = len(customers.accepted)
    until("the shop accepts orders", lambda: len(customers.accepted) >= count + ORDERS_PER_ACT)


def await_copies(shop: Shop, master: str) -> None:
    """Follows a write, because a replica may call itself connected although its connection is dead."""
    mark = str(time.monotonic_ns())
    shop.redis(master, "hset", "check", "mark", mark)
    until(f"all servers follow {master}", lambda: all(shop.redis(server, "hget", "check", "mark") == mark for server in SERVERS))


def outage(shop: Shop, customers: Customers, name: str) -> None:
    await_orders(customers)
    shop.power_off(name)
    time.sleep(OUTAGE_SECONDS)
    shop.power_on(name)
    shop.await_agreement()
    shop.apply()


def lose_volume(shop: Shop, accepted: list[int]) -> Iterator[Figures]:
    """Blue is the master, and gets an empty volume. Then green is promoted, as the README says."""
    shop.coterie("delete", "deployment", "blue")
    until("blue's claim is deleted", lambda: shop.client().run("delete", "pvc", "blue"))
    shop.coterie("apply", "-f", "-", stdin=shop.manifest)
    until("blue refuses to start", lambda: "This volume is empty" in shop.client().run("logs", "blue-0"))
    shop.redis("green", "replicaof", "no", "one")
    shop.redis("green", "config", "rewrite")
    shop.apply(*SWAPPED_SELECTORS)
    await_copies(shop, "green")
    for server in SERVERS:
        yield judge_data(accepted, hashes(shop, server))[0] | {"records": f"orders on {server}, after the master has lost its volume"}


def outages(shop: Shop) -> Iterator[Figures]:
    customers = open_shop(shop, Act("hosts lose their power", may_fail=True))
    with in_background(customers.run):
        for name in shop.names:
            outage(shop, customers, name)
        await_copies(shop, "blue")
        switch_over(shop)
        outage(shop, customers, shop.client().json("get", "pod", "green-0")["spec"]["nodeName"])
        await_orders(customers)
    accepted = customers.accepted
    # Accounting rows are left out: their reports are in the front end's pod, and die with it.
    yield from settled(lambda: judge_data(accepted, hashes(shop, "green"))[:2])
    await_copies(shop, "green")
    try:
        answers = {number: request(shop.nodes[0].ip, WEB_PORT, f"/orders/{number}")["order"] for number in accepted}
    except OSError as error:
        raise Failure(f"the front end does not answer after the outages: {error}") from None
    yield verdict("orders at the front end", accepted, {number: found == order(number) for number, found in answers.items() if found})
    switch_over(shop, "green", "blue")
    await_copies(shop, "blue")
    yield from lose_volume(shop, accepted)
