"""What a Service costs beside HAProxy, in the same run: requests to nginx on the same node, and on another one, where both encrypt. Each with
connections that stay, with a new connection for each request, and with large answers. Needs root."""

import contextlib
import json
import os
import re
import subprocess

from bench.options import parse_with_previous
from bench.pod_cluster import PodCluster
from bench.report import report
from bench.rows import rows_of
from cluster import install_packages, new_parser, note, until

PAGE, FILE_MB = "x" * 600, 64

NGINX = """
daemon off; worker_processes 1; error_log stderr crit; pid {place}/nginx.pid;
events {{ worker_connections 4096; }}
http {{
  access_log off; sendfile on; keepalive_requests 10000000;
  client_body_temp_path {place}; proxy_temp_path {place}; fastcgi_temp_path {place}; uwsgi_temp_path {place}; scgi_temp_path {place};
  server {{ listen 127.0.0.1:{port} backlog=4096; root {root}; }}
}}
"""

HAPROXY = """
global
  maxconn 4000
defaults
  mode tcp
  timeout connect 5s
  timeout client 60s
  timeout server 60s
{parts}
"""


def manifest(files):
    """nginx as a pod on each host, and a Service for each."""
    documents = []
    for number, host in enumerate(["h1", "h2"]):
        name = "near" if number == 0 else "far"
        documents.append({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
            "spec": {"type": "NodePort", "selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080, "nodePort": 30081 + number}]}})
        documents.append({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name},
            "data": {"nginx.conf": NGINX.format(place="/tmp", port=8080, root="/files")}})
        documents.append({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
            "spec": {
                "nodeName": host,
                "volumes": [{"name": "conf", "configMap": {"name": name}}, {"name": "files", "hostPath": {"path": files}}],
                "containers": [{
                    "name": "nginx", "image": "localhost/host", "command": ["/usr/sbin/nginx", "-e", "stderr", "-c", "/conf/nginx.conf"],
                    "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
                    "volumeMounts": [{"name": "conf", "mountPath": "/conf"}, {"name": "files", "mountPath": "/files"}]}]}})
    return "\n---\n".join(json.dumps(document) for document in documents)


class Bench:
    def __init__(self, cluster, servers):
        self.cluster, self.directory, self.servers = cluster, cluster.directory, servers

    def path(self, name, text):
        path = os.path.join(self.directory, name)
        with open(path, "w") as file:
            file.write(text)
        return path

    def start(self, host, *words):
        self.servers.enter_context(self.cluster.running(host, *words))

    def on_first_host(self, *words, check=True):
        return subprocess.run(self.cluster.inside("h1", *words), stdout=subprocess.PIPE, text=True, timeout=180, check=check).stdout

    def begin(self):
        files = os.path.join(self.directory, "files")
        os.mkdir(files)
        with open(os.path.join(files, "index.html"), "w") as file:
            file.write(PAGE)
        with open(os.path.join(files, "large"), "wb") as file:
            file.write(os.urandom(1 << 20) * FILE_MB)
        self.cluster.coterie("apply", "-f", self.path("pods.json", manifest(files)), "--wait", "--timeout", "1m", seconds=70)
        certificate = os.path.join(self.directory, "certificate.pem")
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "1", "-subj", "/CN=far",
                        "-keyout", certificate + ".key", "-out", certificate], check=True, capture_output=True)
        # The same servers outside of pods, behind HAProxy.
        near = ("listen near\n  bind 127.0.0.1:9081\n  server nginx 127.0.0.1:8081\n"
                "listen far\n  bind 127.0.0.1:9082\n  server far 10.20.0.12:9443 ssl verify none\n")
        far = f"listen far\n  bind :9443 ssl crt {certificate}\n  server nginx 127.0.0.1:8081\n"
        for host, parts in (("h1", near), ("h2", far)):
            place = os.path.join(self.directory, host + "-nginx")
            os.mkdir(place)
            self.start(host, "nginx", "-e", "stderr", "-c", self.path(host + ".conf", NGINX.format(place=place, port=8081, root=files)))
            self.start(host, "haproxy", "-db", "-f", self.path(host + ".cfg", HAPROXY.format(parts=parts)))
        for port in (30081, 30082, 9081, 9082):
            until(f"an answer at port {port}",
                  lambda: self.on_first_host("curl", "-s", "-m", "2", f"http://127.0.0.1:{port}/", check=False) == PAGE, 20)

    def measure(self, port, case, seconds):
        options = {"kept": ["-c", "64"], "new": ["-c", "64", "-H", "Connection: close"], "large": ["-c", "4"]}[case]
        text = self.on_first_host("wrk", "-t", "1", "-d", f"{seconds}s", "--latency", *options,
                                  f"http://127.0.0.1:{port}/" + ("large" if case == "large" else ""))
        units = {"us": 0.001, "ms": 1, "s": 1000, "KB": 0.001, "MB": 1, "GB": 1000}

        def find(pattern):
            number, unit = re.search(pattern + r"\s+([\d.]+)(\w+)", text).groups()
            return float(number) * units[unit]

        if errors := re.search(r"Socket errors: .*", text):
            note(f"  port {port}, {case}: {errors[0]}")
        return {"rate": find(r"Transfer/sec:") if case == "large" else float(re.search(r"Requests/sec:\s+([\d.]+)", text).group(1)),
                "p50 ms": find("50%"), "p99 ms": find("99%")}


def measure(programs, options):
    with PodCluster(programs, 2) as cluster, contextlib.ExitStack() as servers:
        bench = Bench(cluster, servers)
        bench.begin()
        for place, ours, theirs in (("same node", 30081, 9081), ("other node, encrypted", 30082, 9082)):
            for case, name in (("kept", "requests/s, 64 connections that stay"), ("new", "requests/s, each on a new connection"),
                               ("large", f"MB/s, answers of {FILE_MB} MB")):
                rounds = [(bench.measure(ours, case, options.seconds), bench.measure(theirs, case, options.seconds)) for _ in range(options.rounds)]
                ratios = [a["rate"] / b["rate"] for a, b in rounds if b["rate"]]
                yield from rows_of({"coterie": [a for a, _ in rounds], "haproxy": [b for _, b in rounds], "coterie / haproxy": ratios}, f"{place}, {name}")


def main():
    parser = new_parser(__doc__)
    parser.add_argument("--seconds", type=int, default=4)
    parser.add_argument("--rounds", type=int, default=3)
    options = parse_with_previous(parser)
    install_packages("services")
    return report({"services": lambda programs: measure(programs, options)}, options.binaries, options.previous)
