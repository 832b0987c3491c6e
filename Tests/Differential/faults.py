"""Runs a client's job with a fault. Each function returns the outcome, and whether the fault struck while the job was active."""

import contextlib
import functools
import os
import select
import signal
import socket
import threading
import time

import engine
import node_faults
from node_faults import dead, outage


def none(client, nodes):
    return client.run(client.job.leaf), False


def retry(client, nodes):
    """The first leaf fails some shards, and the retry corrects it."""
    first = client.run(f"[ $((COTERIE_SHARD % {client.rng.randint(1, 4)})) != 0 ] || {{ echo partial; exit 65; }}; {client.job.leaf}")
    if first.state == "succeeded":
        return first, False
    client.messages.clear()
    second = client.run_again()
    client.messages[:] = [message for message in client.messages if "results that they made with the earlier leaf" not in message]
    return second, True


def killed_client(client, nodes):
    client.submit(client.job.leaf)
    if not (child := os.fork()):
        try:
            os.setpgid(0, 0)
            client.follow()
        finally:
            os._exit(0)
    os.setpgid(child, child)
    time.sleep(client.rng.uniform(0.05, 0.5))
    os.killpg(child, signal.SIGKILL)
    _, status = os.waitpid(child, 0)
    return client.read(), os.WIFSIGNALED(status)


@contextlib.contextmanager
def relay(client, action):
    """Puts a relay before the client's first node. Part of the way through the upload, it calls `action`, and cuts the
    connection if that returns true. Yields an event that is set then."""
    size = len(client.job.input.data) if client.job.input else 0
    remaining = int(size * client.rng.uniform(0.4, 0.95)) + client.rng.randint(1, 900)
    piece, target, has_struck = client.rng.randint(1_000, 200_000), client.ports[0], threading.Event()

    def forward(near):
        nonlocal remaining
        with contextlib.suppress(OSError), near, socket.create_connection(("127.0.0.1", target)) as far:
            while True:
                for source in select.select([near, far], [], [])[0]:
                    is_counted = source is near and remaining > 0
                    if not (data := source.recv(min(piece, remaining) if is_counted else 1 << 20)):
                        return
                    (far if source is near else near).sendall(data)
                    remaining -= len(data) * is_counted
                    if is_counted and remaining <= 0:
                        has_struck.set()
                        if action():
                            return

    def accept():
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=forward, args=[listener.accept()[0]], daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        client.ports = [listener.getsockname()[1], *client.ports[1:]]
        threading.Thread(target=accept, daemon=True).start()
        try:
            yield has_struck
        finally:
            listener.shutdown(socket.SHUT_RDWR)


def await_stored_part(client):
    """Gives the cluster time to store some of a large input, so that the repeated upload has something to skip."""
    deadline = time.monotonic() + 3 * bool(client.job.input and len(client.job.input.data) > 1 << 20)
    while time.monotonic() < deadline and not any(job["id"] == client.name and job["shards"]["total"] for job in client.site.jobs()):
        time.sleep(0.05)


def broken_upload(client, nodes):
    with relay(client, lambda: await_stored_part(client) or True) as has_struck:
        return client.run(client.job.leaf), has_struck.is_set()


def node_killed_in_upload(client, nodes):
    # Mostly the node that receives the upload.
    node = nodes[type(client).ports.index(client.ports[0])] if client.rng.random() < 0.6 else client.rng.choice(nodes)
    with outage(nodes, [dead(node)]) as start, relay(client, lambda: await_stored_part(client) or start()) as has_struck:
        return client.run(client.job.leaf), has_struck.is_set()


def while_running(site, nodes, fault, run):
    """Starts `fault` once a shard runs. This is for the executor, whose jobs have no gates."""
    has_ended, has_struck = threading.Event(), threading.Event()

    def watch():
        while not has_ended.wait(0.05):
            if any(job["state"] == "running" and job["shards"]["running"] + job["shards"]["successful"] for job in site.jobs()):
                has_struck.set()
                return start()

    with outage(nodes, [fault]) as start:
        (watcher := threading.Thread(target=watch)).start()
        try:
            return run(), has_struck.is_set()
        finally:
            has_ended.set()
            watcher.join()


#: These affect all jobs, so their cases run alone.
CLUSTER_WIDE = {
    **{name: functools.partial(node_faults.strike, [name]) for name in node_faults.BY_NAME},
    "two at once": node_faults.two_at_once, "node killed in upload": node_killed_in_upload,
}
BY_NAME = CLUSTER_WIDE | {
    "none": none, "retry": retry, "killed client": killed_client, "broken upload": broken_upload,
    "recall": engine.recall, "hedge": engine.hedge, "lost root": engine.lost_root,
}
