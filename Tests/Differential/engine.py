"""Leads the engine into a recall, a hedge or an adoption, and counts these events from what the HTTP API reports."""

import time
from collections import Counter

from cluster import Refusal
from gates import MARK, direct

KINDS = ("recalls", "hedges", "cache hits", "adoptions")
#: Each root numbers the attempts that it gives out from 1, in so many bits. The bits above count the roots before it.
ATTEMPT_BITS = 32
#: A leaf keeps its next shard for four times as long as its last one took, unless the root recalls it.
PACE_SECONDS = 0.5


def attempts(site, name):
    """The latest line about each attempt that has started. The node of the job's last root has them, if there are any."""
    lines, after = {}, 0
    while True:
        try:
            page = site.get(name, f"attempts?after={after}")
        except Refusal:
            return []
        if not page["attempts"]:
            return list(lines.values())
        lines |= {line[0]: dict(zip(page["columns"], line, strict=False)) for line in page["attempts"]}
        after = page["next"]


def by_later_root(lines):
    return [line for line in lines if line["attempt"] >> ATTEMPT_BITS]


def recalls(document, lines):
    """A shard that a leaf gets ahead and gives back has used up an attempt's number, but never started under it."""
    is_complete = len({line["shard"] for line in lines}) == document["shards"]["total"] - document.get("reused", 0)
    if not lines or not is_complete or by_later_root(lines) or document["state"] != "succeeded":
        return 0
    return max(line["attempt"] for line in lines) - len(lines)


def adoptions(site, name, held, lines):
    """A process that began under the first root has delivered its result to a later one."""
    shards = held.keys() & {line["shard"] for line in by_later_root(lines)}
    return sum(MARK.encode() in site.request("GET", f"/v1/gathers/{name}/shards/{shard}/stderr")[0] for shard in shards)


def count(site, name, held, has_lost_leaves, seen):
    """The events of a job that has ended. `held`: the shards that waited at a gate when a fault struck.

    `seen`: lines that a later root gave while the job ran. If it ends right after its root has moved, the first root's record may be served."""
    try:
        document = site.get(name)
    except Refusal:
        return Counter()
    lines = attempts(site, name) + seen if document["state"] == "succeeded" else []
    return Counter({
        "recalls": 0 if has_lost_leaves else recalls(document, lines), "hedges": document["hedged"], "cache hits": document.get("reused", 0),
        "adoptions": adoptions(site, name, held, lines),
    })


def recall(client, nodes):
    """One of two leaves runs shard 2 and holds shard 3, while the other has nothing left to do."""
    def script(gates):
        def have_all_started():
            return len({line["shard"] for line in attempts(client.site, client.name)}) == len(client.job.input.records)

        gates.until("both leaves run a shard", lambda: gates.held().keys() == {0, 1})
        time.sleep(PACE_SECONDS)
        gates.open("held-0")
        gates.until("the first leaf runs its second shard", lambda: 2 in gates.held())
        gates.open("held-1")
        return gates.until("the shard behind it moves to the idle leaf", have_all_started)

    return direct(client.site, client.name, lambda: client.run(client.job.leaf), script)


def hedge(client, nodes):
    """A shard waits until it has a copy. Then either both race, or the copy has ended the job already."""
    def script(gates):
        gates.until("the slow shard is started again", lambda: client.site.get(client.name)["hedged"] and any(
            line["copy"] and client.job.input.records[line["shard"]].startswith((b"held", b"first")) for line in attempts(client.site, client.name)))

    return direct(client.site, client.name, lambda: client.run(client.job.leaf), script)[0], True


def lost_root(client, nodes):
    """The root's processes are killed while a shard waits, which goes on once the next root has adopted it."""
    site, name = client.site, client.name

    def script(gates):
        def places(lines):
            return {(line["shard"], line["pod"]) for line in lines if line["shard"] in client.held}

        def later_lines():
            client.seen = by_later_root(attempts(site, name))
            return client.seen

        client.held = gates.until("a shard waits", gates.held)
        before = gates.until("its attempt is listed", lambda: places(attempts(site, name)))
        gates.open("struck")
        site.kill_root(name)
        return bool(gates.until("a new root adopts it", lambda: before & places(later_lines())))

    return direct(site, name, lambda: client.run(client.job.leaf), script)
