"""What the consensus of Coterie is to reach beside etcd: each goal's row of scripts/bench consensus,
what it is, and how its figure is found in the report and judged."""

from statistics import median

from bench.rows import Row

#: The most that a figure may be, as a multiple of the previous release's.
RATIOS = {"leader killed: median gap, ms": 1.3}

def rate_ratio(name, peer):
    return lambda rows, row: rows[row]["ratios"][name][peer]["rate"]

def goals():
    def largest(system, key, what):
        return lambda rows, row: max(f[what] for f in rows[row][system][key])
    yield "puts", "put, 16 clients, any node: rate, times etcd", rate_ratio("coterie any 16", "etcd any 16"), ">=", 5
    yield "puts", "put, 128 clients, any node: rate, times etcd", rate_ratio("coterie any 128", "etcd any 128"), ">=", 5
    yield "puts", "put, 1024 clients, any node: rate, times etcd", rate_ratio("coterie any 1024", "etcd any 1024"), ">=", 3
    yield "kill", "leader killed: median gap, ms", lambda rows, row: median(rows[row]["coterie"]["gap ms"]), "<=", 50
    yield "kill", "leader killed: longest gap, ms", lambda rows, row: rows[row]["coterie"]["max"], "<=", 300
    for clients, times in ((128, 5), (1024, 3)):
        yield ("puts", f"put, {clients} clients with a connection each, any node: rate, times etcd on 64 connections",
               rate_ratio(f"coterie any {clients}, {clients} connections", f"etcd any {clients}"), ">=", times)
    yield "puts", "put, 1 client, any node: rate, times etcd", rate_ratio("coterie any 1", "etcd any 1"), ">=", 3
    yield ("puts", "put, 1 client, any node: p50, times etcd",
           lambda rows, row: rows[row]["ratios"]["coterie any 1"]["etcd any 1"]["p50"], "<=", 0.35)
    yield "puts", "put, 16 connections x 64, any node: rate, times etcd", rate_ratio("coterie any 16x64", "etcd any 16x64"), ">=", 15
    yield "reads", "linearizable read, 1 client: rate, times etcd", rate_ratio("coterie any 1", "etcd any 1"), ">=", 4
    yield "reads", "linearizable read, 128 clients: rate, times etcd", rate_ratio("coterie any 128", "etcd any 128"), ">=", 6
    yield "freeze", "leader stopped: median gap, ms", lambda rows, row: median(rows[row]["coterie"]["gap ms"]), "<=", 350
    yield "freeze", "leader stopped: longest gap, ms", lambda rows, row: rows[row]["coterie"]["max"], "<=", 900
    yield "cut", "leader cut off: median gap, ms", lambda rows, row: median(rows[row]["coterie"]["gap ms"]), "<=", 350
    yield "cut", "leader cut off: longest gap, ms", lambda rows, row: rows[row]["coterie"]["max"], "<=", 900
    for what in ("transfer", "sigterm", "sigterm_follower"):
        yield "handover", f"{what}: p99 gap, ms", lambda rows, row, what=what: rows[row]["coterie"][what]["p99"], "<=", 10
        yield ("handover", f"{what}: failed commands",
               lambda rows, row, what=what: rows[row]["coterie"][what]["failed_commands"], "<=", 0)
    yield "overload", "elections under overload", lambda rows, row: rows[row]["coterie"]["term_changes"], "<=", 0
    yield "memory", "idle, private MiB", largest("coterie", "idle_MiB", "RssAnon"), "<=", 20
    yield "memory", "idle, resident MiB", largest("coterie", "idle_MiB", "VmRSS"), "<=", 40
    yield "memory", "after 100k x 256 B, resident MiB", largest("coterie", "after_100k_MiB", "VmRSS"), "<=", 80
    for count, limit in ((100_000, 150), (1_000_000, 700)):
        yield ("restart", f"restart to serving after {count} writes, ms",
               lambda rows, row, count=count: median(rows[row][f"coterie {count}"]["milliseconds"]["one follower"]), "<=", limit)

def judge(rows):
    for row, what, figure, relation, limit in goals():
        try:
            value = figure(rows, row)
        except KeyError:
            continue
        yield Row(what, value, least=limit) if relation == ">=" else Row(what, value, most=limit, most_ratio=RATIOS.get(what))
