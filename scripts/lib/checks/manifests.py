"""Validates each file below DIRECTORY that has a Pod, a Deployment or a Job, and runs some of the valid ones, drawn by chance and unchanged.
They run on up to five nodes without a network. Stand-ins replace whatever a file takes for granted: its images, made of Debian's packages; ConfigMaps,
Secrets and claims that it names; and the tags of its nodes. Volumes of the kind hostPath are those of this machine.

Without DIRECTORY it takes the examples of Kubernetes at a fixed commit. It exits with 1 if a drawn file does not run, or if too few are valid."""

import collections
import contextlib
import json
import os
import pathlib
import random
import re
import subprocess
import tempfile
import time

import debian_images
import fresh_system
from cluster import REPOSITORY, Cluster, Failure, install_packages, new_parser, require_root, until

EXAMPLES, EXAMPLES_COMMIT = "kubernetes/examples", "279e8e4fe314f6cb7bc55fa3fbc21bbeaa48c0ea"
#: How many of those files 0.4.0 accepts.
VALID_EXAMPLES = 45
#: A file that asks for a GPU or several cores is validated but not drawn, because this machine may lack them.
NEEDS_HARDWARE = re.compile(r'/gpu:|cpu: "?([2-9]|\d\d+)"?$', re.M)
PACKAGES = "nginx-light redis-server python3 python-is-python3 perl curl wget procps stress"
# In place of a program that Debian lacks: answers HTTP on the ports that the manifest names for the container, or ends if that is its task.
PROGRAM = """#!/usr/bin/python3
import http.server, os, signal, threading
class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self): self.send_response(200); self.end_headers()
ports = {ports}.get(os.environ["COTERIE_CONTAINER"])
for port in ports or []: threading.Thread(target=http.server.HTTPServer(("", port), Answer).serve_forever).start()
if ports is not None: signal.pause()
"""


def find(value, *keys):
    """The values of these keys, at any depth."""
    for key, inner in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ():
        if key in keys and inner is not None:
            yield inner
        yield from find(inner, *keys)


def add_images(layout, layers, documents):
    containers, ports, shared = collections.defaultdict(list), {}, set()
    for spec in (spec for spec in find(documents, "spec") if "containers" in spec):
        # Two real servers in one pod would compete for their default port.
        shared |= {image for image, count in collections.Counter(each["image"] for each in spec["containers"]).items() if count > 1}
        for container in spec.get("initContainers", []) + spec["containers"]:
            containers[container["image"]].append(container)
            if container in spec["containers"] and spec.get("restartPolicy", "Always") == "Always":
                ports[container["name"]] = sorted({port for port in find(container, "containerPort", "port") if isinstance(port, int)})
    for image, users in containers.items():
        own = {"nginx": ["nginx", "-g", "daemon off;"], "redis": ["redis-server"]}.get(re.split("[:@]", image.split("/")[-1])[0])
        own = None if image in shared else own
        first = [words[0] for words in find(users, "command")] + [user["args"][0] for user in users if user.get("args") and "command" not in user]
        # Files of the real image that a command names, as in `cp /sample.war /app` or `sh -c /opt/start.sh`.
        mounts = tuple(find(users, "mountPath"))
        named = [word for words in find(users, "command") for word in words[1:]
                 if re.fullmatch(r"(/[\w.-]+)+\.\w+", word) and not word.startswith(mounts) and not any(os.path.lexists(layer + word) for layer in layers)]
        takes_options = any(word.startswith("-") for word in first)
        paths = [os.path.normpath(word).lstrip("/") if "/" in word else "usr/bin/" + word for word in first + named + ["stand-in"] if not word.startswith("-")]
        files = {re.sub("^(s?bin)/", r"usr/\1/", path): (None, 0o755, PROGRAM.format(ports=ports)) for path in paths
                 if not any(os.path.lexists(f"{layer}/usr/{place}/{os.path.basename(path)}") for layer in layers for place in ("bin", "sbin"))}
        name = image if ":" in image.split("/")[-1] else image + ":latest"
        layout.add(name, layers, {"Entrypoint" if takes_options else "Cmd": own or ["stand-in"]}, files)


def surroundings(documents, missing):
    """The objects that the documents name and do not contain."""
    keys = {key: "1" for key in find(list(find(documents, "valueFrom", "items")), "key")} or {"key": "1"}
    objects = [{"kind": item["kind"], "metadata": {"name": item["name"]}, "stringData" if item["kind"] == "Secret" else "data": keys} for item in missing]
    own = {document["metadata"]["name"] for document in documents if document["kind"] == "PersistentVolumeClaim"}
    terms = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    objects += [{"kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": terms} for name in set(find(documents, "claimName")) - own]
    return "\n---\n".join(json.dumps({"apiVersion": "v1", **item}) for item in objects)


def fillers(documents):
    """Pods that put a file of the image into a claim, where a container mounts a part of the claim in the place of that file."""
    for spec in (spec for spec in find(documents, "spec") if "containers" in spec):
        claims = {volume["name"]: volume for volume in spec.get("volumes", []) if "persistentVolumeClaim" in volume}
        for container in spec["containers"]:
            for mount in container.get("volumeMounts", []):
                if mount["name"] in claims and "subPath" in mount:
                    filler = {"name": "filler", "image": container["image"], "volumeMounts": [{"name": mount["name"], "mountPath": "/claim"}],
                              "command": ["sh", "-c", '[ ! -f "$0" ] || cp "$0" "/claim/$1"', mount["mountPath"], mount["subPath"]]}
                    yield {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "filler"},
                           "spec": {"restartPolicy": "Never", "volumes": [claims[mount["name"]]], "containers": [filler]}}


def tag_flags(documents):
    tags = {key: value for selector in find(documents, "nodeSelector") for key, value in selector.items()}
    for terms in find(list(find(documents, "nodeSelectorTerms")), "matchExpressions"):
        tags.update({term["key"]: term.get("values", ["yes"])[0] for term in terms if term["operator"] in ("In", "Exists")})
    return [f"--tag={key}={value}" for key, value in tags.items()]


@contextlib.contextmanager
def new_cluster(programs, work, documents):
    """Its first node inherits the unpacked layers of the cluster before."""
    store = work + "/store"
    cluster = Cluster(programs, 1, *tag_flags(documents), directory=pathlib.Path(tempfile.mkdtemp(dir=work)))
    [node] = cluster.nodes
    node.name = next(find(documents, "nodeName"), node.name)
    node.data.mkdir()
    os.makedirs(store, exist_ok=True)
    os.rename(store, node.data / "images")
    try:
        with cluster:
            yield cluster
    finally:
        os.rename(node.data / "images", store)


def has_run(pod):
    status = pod["status"]
    containers = status.get("containerStatuses", [])
    # A program that ends well is started again and again, unless the manifest says otherwise.
    return bool(containers) and all(container["ready"] or set(find(container, "exitCode")) == {0} for container in containers)


def run(programs, work, layout, layers, path, missing):
    """None if all pods of the file are ready for two seconds or have ended well; else the reason why not."""
    import yaml  # not before main() has installed it

    documents = [document for document in yaml.safe_load_all(path.read_text()) if document]
    layout.entries.clear()
    add_images(layout, layers, documents)
    with new_cluster(programs, work, documents) as cluster:
        coterie = cluster.client().run
        try:
            coterie("image", "import", layout.directory)
            if objects := surroundings(documents, missing):
                coterie("apply", "-f", "-", stdin=objects)
            for filler in fillers(documents) if "PersistentVolumeClaim" in objects else ():
                coterie("apply", "-f", "-", stdin=json.dumps(filler))
                until("the claim is filled", lambda: "Succeeded" in coterie("get", "pod", "filler"))
                coterie("delete", "pod", "filler")
                until("the filler is gone", lambda: "filler" not in coterie("get", "pods"))
            coterie("apply", "-f", str(path))
        except Failure as error:
            return str(error).strip()
        begun = unready = time.monotonic()
        while time.monotonic() < unready + 2:
            pods = json.loads(coterie("get", "pods", "--json"))["items"]
            if not pods or not all(map(has_run, pods)):
                unready = time.monotonic()
            if len(cluster.nodes) < 5 and any("nodeName" not in pod["spec"] for pod in pods) and "nodes can take it" in coterie("get", "pods"):
                cluster.add()
            if unready > begun + 45 + max(find(documents, "initialDelaySeconds"), default=0):
                return " ".join(coterie("get", "pods").split("\n", 1)[-1].split())
            time.sleep(0.2)


def download_examples(source: str) -> pathlib.Path:
    directory = REPOSITORY / ".build/manifests" / EXAMPLES_COMMIT
    if not directory.exists():
        directory.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=directory.parent) as partial:
            subprocess.run(["git", "clone", "--quiet", "--no-checkout", f"{source}/{EXAMPLES}", f"{partial}/tree"], check=True, timeout=600)
            subprocess.run(["git", "-C", f"{partial}/tree", "checkout", "--quiet", EXAMPLES_COMMIT], check=True, timeout=600)
            os.rename(f"{partial}/tree", directory)
    return directory


def main():
    parser = new_parser(__doc__)
    parser.add_argument("directory", metavar="DIRECTORY", nargs="?", type=lambda text: pathlib.Path(text).resolve())
    parser.add_argument("--source", default="https://github.com", help=f"the URL or folder that has {EXAMPLES}")
    parser.add_argument("--draw", type=int, default=20, help="how many to run (default 20)")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    require_root()
    install_packages("manifests")
    directory = options.directory or download_examples(options.source)
    paths = [path for path in sorted(directory.rglob("*.y*ml")) if re.search("^kind: (Pod|Deployment|Job)$", path.read_text(), re.M)]
    valid = {}
    for path in paths:
        done = subprocess.run([options.binaries / "coterie", "validate", "--json", "-f", path], capture_output=True, text=True)
        if done.returncode == 0:
            valid[path] = json.loads(done.stdout)["missing"]
        else:
            print(json.dumps({"refused": done.stderr.splitlines()[0]}))
    if len(valid) < (fewest := 1 if options.directory else VALID_EXAMPLES):
        raise Failure(f"{len(valid)} of the {len(paths)} files in {directory} are valid, and at least {fewest} must be")
    runnable = [path for path in valid if not NEEDS_HARDWARE.search(path.read_text())]
    drawn = random.Random(options.seed).sample(runnable, min(options.draw, len(runnable)))
    ran = 0
    with tempfile.TemporaryDirectory(prefix="coterie-manifests-", dir="/var/tmp") as work:
        layers = fresh_system.with_packages(fresh_system.debian(), "image-stand-in", PACKAGES)
        layout = debian_images.Layout(work + "/layout")
        for path in drawn:
            reason = run(options.binaries, work, layout, layers, path, valid[path])
            ran += reason is None
            print(json.dumps({"file": str(path), "runs": reason is None, "reason": reason}), flush=True)
    print(json.dumps({"files": len(paths), "valid": len(valid), "drawn": len(drawn), "ran": ran}))
    return 0 if ran == len(drawn) else 1
