"""A pod's log sidecar and two TCP servers that stall, and then restart without reading what they have received."""

import json
import random
import re
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from checks.shop_cluster import Figures, Shop
from cluster import BRIDGE_IP, TIMEOUT, Failure

PORTS = {"tcp": 5170, "syslog+tcp": 5171}
SEED = 1
#: A server reads, stalls and is away for one of these times.
SERVING_SECONDS, STALL_SECONDS, AWAY_SECONDS = (0, 0.5, 1.5), (0.1, 0.7, 0.7, 1.5, 4.7), (0, 0, 0.5)
LINE = re.compile(rb"<line (\d+)>")
LONGEST_LINE_BYTES, READ_BYTES = 32, 1 << 20
WRITER = "import itertools, time\nfor n in itertools.count(): print(f'<line {n}>', flush=True); time.sleep(0.03)"


def pod(name: str, target: str) -> str:
    sidecar = {"name": "logs", "image": "localhost/host", "restartPolicy": "Always",
               "command": ["coterie", "sidecar", "logs", "--container", "app", "--to", target]}
    app = {"name": "app", "image": "shop:1", "command": ["python3", "-c", WRITER]}
    return json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"initContainers": [sidecar], "containers": [app]}})


def read(listener: socket.socket, numbers: set[int], seconds: float) -> socket.socket:
    """Reads for at least this long, and until a line has come that is newer than all before. Returns a connection with unread lines."""
    newest, end = max(numbers, default=-1), time.monotonic() + seconds
    while True:
        connection, rest = listener.accept()[0], b""
        connection.settimeout(TIMEOUT)
        while connection.recv(1, socket.MSG_PEEK):
            if max(numbers, default=-1) > newest and time.monotonic() >= end:
                return connection
            data = rest + connection.recv(READ_BYTES)
            numbers.update(int(number) for number in LINE.findall(data))
            rest = data[-LONGEST_LINE_BYTES:]
        connection.close()


def serve(port: int, restarts: int) -> set[int]:
    """Returns the numbers of the lines that the server has read."""
    numbers: set[int] = set()
    choose = random.Random(SEED + port).choice
    for life in range(restarts + 1):
        with socket.create_server((BRIDGE_IP, port)) as listener:
            listener.settimeout(TIMEOUT)
            with read(listener, numbers, max(STALL_SECONDS) if life == restarts else choose(SERVING_SECONDS)):
                time.sleep(choose(STALL_SECONDS))
        time.sleep(choose(AWAY_SECONDS))
    return numbers


def trial(shop: Shop, scheme: str, restarts: int) -> Figures:
    name = scheme.replace("+", "-")
    shop.coterie("apply", "--wait", "-f", "-", stdin=pod(name, f"{scheme}://{BRIDGE_IP}:{PORTS[scheme]}"))
    try:
        numbers = serve(PORTS[scheme], restarts)
    except OSError as error:
        raise Failure(f"the {scheme} server gets no lines: {error}\n{shop.coterie('logs', name, '-c', 'logs', '--tail', '5')}") from None
    lines = max(numbers) + 1
    message = shop.client().json("get", "pod", name)["status"].get("message") or ""
    is_reported = "has lost lines" in message
    return {"server": scheme, "holds": len(numbers) == lines or is_reported, "restarts": restarts, "lines": lines, "lost": lines - len(numbers),
            "lossIsReported": is_reported}


def stalls(shop: Shop, restarts: int) -> Iterator[Figures]:
    with ThreadPoolExecutor(len(PORTS)) as pool:
        yield from pool.map(lambda scheme: trial(shop, scheme, restarts), PORTS)
