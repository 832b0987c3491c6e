"""Runs Examples/guestbook on three hosts, and counts failed requests while it is upgraded, and while the hosts restart and are drained one by
one. Needs root, and a network for the first run."""

import http.client
import json
import os
import signal
import subprocess
import sys
import threading
import time
import urllib.parse

import debian_images
from cluster import REPOSITORY, Cluster, Failure, install_packages, new_parser, require_root, workspace

PORT = 30080


def visit(addresses):
    """Runs in the network of a host: reads and writes on new connections, each time at the next host. A line for each request, until the input
    ends."""
    lock, stop = threading.Lock(), threading.Event()

    def visitor(number):
        count = 0
        while not stop.is_set():
            count += 1
            address, begun, error = addresses[(number + count) % len(addresses)], time.time(), None
            try:
                connection = http.client.HTTPConnection(address, PORT, timeout=30)
                if count % 5:
                    connection.request("GET", "/")
                else:
                    body = urllib.parse.urlencode({"entry": f"visitor {number} was here, {count}"})
                    connection.request("POST", "/", body, {"Content-Type": "application/x-www-form-urlencoded"})
                answer = connection.getresponse()
                text = answer.read().decode()
                if answer.status != 200 or "<ul>" not in text:
                    error = f"status {answer.status}"
                connection.close()
            except (OSError, http.client.HTTPException) as failure:
                error = repr(failure)
            with lock:
                print(json.dumps({"begun": begun, "seconds": time.time() - begun, "host": address, "error": error}), flush=True)

    threads = [threading.Thread(target=visitor, args=[number]) for number in range(4)]
    for thread in threads:
        thread.start()
    sys.stdin.read()
    stop.set()
    for thread in threads:
        thread.join()


class Scene:
    def __init__(self, cluster, images):
        self.cluster, self.images, self.directory = cluster, images, cluster.directory
        self.manifest = (REPOSITORY / "Examples/guestbook/guestbook.yaml").read_text()

    def coterie(self, *words):
        return self.cluster["h1"].client.run(*words, seconds=300)

    def restart(self, host):
        self.cluster.kill([host], signal.SIGTERM)
        self.cluster.start([host])

    def apply(self, *changes):
        for old, new in changes:
            if old not in self.manifest:
                raise Failure(f"the manifest has no {old}")
            self.manifest = self.manifest.replace(old, new)
        path = os.path.join(self.directory, "guestbook.yaml")
        with open(path, "w") as file:
            file.write(self.manifest)
        self.coterie("apply", "-f", path, "--wait", "--timeout", "3m")

    def upgrade(self):
        self.apply(("value: Guest book", "value: Our guest book"))

    def upgrade_redis(self):
        self.apply(('"no", ', '"no", --maxmemory, 100mb, '))

    def restart_agents(self):
        for host in self.cluster.names:
            self.restart(host)
            self.coterie("get", "pods")

    def drain_hosts(self):
        for host in self.cluster.names:
            self.coterie("drain", host, "--timeout", "2m")
            self.restart(host)
            self.coterie("uncordon", host)

    def play(self):
        """Yields a line for each act."""
        visitors = None
        try:
            self.coterie("image", "import", self.images)
            self.apply()
            command = self.cluster.inside("h1", str(REPOSITORY / "scripts/check"), "guestbook", "--visit", *(node.ip for node in self.cluster.nodes))
            record = os.path.join(self.directory, "requests")
            with open(record, "w") as output:
                visitors = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output)
            acts = []
            for name, act in [("nothing happens", lambda: time.sleep(5)), ("the front end is upgraded", self.upgrade),
                              ("Redis is upgraded", self.upgrade_redis), ("the agents restart one by one", self.restart_agents),
                              ("the hosts are drained and restart one by one", self.drain_hosts)]:
                begun = time.time()
                act()
                acts.append((name, begun, time.time()))
            visitors.stdin.close()
            visitors.wait(60)
            with open(record) as file:
                requests = [json.loads(line) for line in file]
            for name, begun, ended in acts:
                own = [request for request in requests if begun <= request["begun"] < ended]
                yield {"act": name, "seconds": round(ended - begun, 1), "requests": len(own),
                       "failed": sum(request["error"] is not None for request in own),
                       "slowestSeconds": round(max((request["seconds"] for request in own), default=0), 2),
                       "errors": sorted({request["error"] for request in own if request["error"]})[:5]}
        finally:
            if visitors and visitors.poll() is None:
                visitors.kill()


def main():
    if sys.argv[1:2] == ["--visit"]:
        return visit(sys.argv[2:])
    parser = new_parser(__doc__)
    parser.add_argument("--images", type=os.path.abspath, help="a directory with the images, in place of new ones")
    options = parser.parse_args()
    require_root()
    install_packages("images")
    with workspace() as work:
        images = options.images or os.path.join(work, "images")
        if not options.images:
            debian_images.make(images, ("redis", "webapp"))
        failed = 0
        with Cluster(options.binaries, hosts=True, keep_pods=True, directory=work) as cluster:
            for line in Scene(cluster, images).play():
                print(json.dumps(line), flush=True)
                failed += line["failed"]
                if not line["requests"]:
                    raise Failure(f"no request was made while {line['act']}")
    return 1 if failed else 0
