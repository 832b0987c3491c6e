"""Faults of a node. They affect all jobs, so their cases run alone."""

import contextlib
import shutil
import signal
import subprocess
import threading

import cluster
from gates import direct
from lib.cluster import TIMEOUT, until

#: How long a fault lasts at most. After the long time, a silent node counts as dead and its leaves as silent.
SHORT_SECONDS, LONG_SECONDS = 2, 8


@contextlib.contextmanager
def dead(node):
    node.process.kill()
    node.process.wait()
    yield
    node.start()


@contextlib.contextmanager
def full(node):
    def resize(size):
        subprocess.run(["mount", "-o", f"remount,size={size}", node.data], check=True, timeout=TIMEOUT)

    resize(shutil.disk_usage(node.data).used + (16 << 20))
    with contextlib.suppress(OSError), open(node.data / "filler", "wb", buffering=0) as filler:
        while True:
            filler.write(bytes(1 << 20))
    yield
    resize(cluster.DISK_SIZE)
    (node.data / "filler").unlink()


@contextlib.contextmanager
def frozen(node):
    node.process.send_signal(signal.SIGSTOP)
    yield
    node.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def cut_off(node):
    """Drops what this agent and the others send to each other's ports, in the test's own network. Clients still reach all."""
    def nft(text):
        subprocess.run(["nft", "-f", "-"], input=text, text=True, check=True, timeout=TIMEOUT)

    pairs = [pair for other in node.cluster.nodes if other is not node for pair in ((node, other), (other, node))]
    rules = "".join(f"meta skgid {source.group} th dport {target.port} drop; " for source, target in pairs)
    nft(f"table ip partition {{ chain output {{ type filter hook output priority 0; {rules}}}; }}")
    yield
    nft("delete table ip partition")


@contextlib.contextmanager
def drained(node):
    node.cluster.client().run("drain", node.name)
    yield
    until("the node is uncordoned", lambda: node.cluster.client().attempt("uncordon", node.name).returncode == 0)


#: A drain comes first, because it needs a leader to begin and to end.
BY_NAME = {"drain": drained, "killed node": dead, "partition": cut_off, "freeze": frozen, "full disk": full}
SILENT = {"partition", "freeze"}


@contextlib.contextmanager
def outage(nodes, faults, seconds=SHORT_SECONDS):
    """Yields a function that starts the faults, which end with the block or after `seconds`. The cluster is healthy afterwards."""
    is_over, threads = threading.Event(), []

    def start():
        with contextlib.ExitStack() as stack:
            for fault in faults:
                stack.enter_context(fault)
            started = stack.pop_all()
        threads.append(threading.Thread(target=lambda: (is_over.wait(seconds), started.close())))
        threads[0].start()

    try:
        yield start
    finally:
        is_over.set()
        for thread in threads:
            thread.join()
        cluster.await_health(nodes)


def strike(names, client, nodes):
    """Starts these faults on different nodes, while a shard waits at a gate. They prefer the root's node and that shard's."""
    rng, site = client.rng, client.site
    is_long = bool(SILENT & set(names)) and rng.random() < 0.5
    seconds = LONG_SECONDS if is_long else SHORT_SECONDS
    # The shards end during the fault, or shortly after it.
    held_seconds = 0 if "full disk" in names else rng.choice([0, seconds / 2, seconds])
    roles, others = rng.sample(["root", "shard", "other"], 3), rng.sample([node.name for node in nodes], len(nodes))

    def script(gates):
        client.held = gates.until("a shard waits", gates.held)
        places = {"root": site.root_node(client.name), "shard": client.held[min(client.held)], "other": others[0]}
        victims = dict.fromkeys([*(places[role] for role in roles), *others])
        faults = [BY_NAME[name](nodes[0].cluster[victim]) for name, victim in zip(names, victims, strict=False)]
        gates.open("struck")
        with outage(nodes, faults, seconds) as start:
            start()
            gates.has_ended.wait(held_seconds)
            gates.open()
            gates.has_ended.wait(seconds - held_seconds)
        return True

    return direct(site, client.name, lambda: client.run(client.job.leaf), script)


def two_at_once(client, nodes):
    """A full disk is left out, because it allows the job to fail."""
    chosen = client.rng.sample([name for name in BY_NAME if name != "full disk"], 2)
    return strike([name for name in BY_NAME if name in chosen], client, nodes)
