"""A user of cluster-configs/kubernetes-jobs, whose machine reaches the API server but no pod."""

import contextlib
import hashlib
import json
import os
import shutil
import signal
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import REPOSITORY, Failure, until
from kubernetes_cluster import Cluster
from kubernetes_namespaces import PROGRAMS
from kubernetes_node import BRIDGE, PODS, SERVICES

NAMESPACE, IMAGE = "coterie-jobs", "localhost/science:latest"
WORKERS = "app.kubernetes.io/name=coterie-worker"
#: The firewall knows the laptop's processes by this group.
GROUP = "52001"
SHARED_VOLUME = {"name": "shared", "persistentVolumeClaim": {"claimName": "shared"}}
SHARED_MOUNT = {"name": "shared", "mountPath": "/shared"}


class Laptop:
    def __init__(self, cluster: Cluster, name: str = "laptop") -> None:
        self.cluster: Cluster = cluster
        self.home: Path = Path(cluster.path(name))
        self.environment: dict[str, str] = {
            "PATH": f"{cluster.directory}:{REPOSITORY}/.build/pytest/bin:{PROGRAMS}/bin:/usr/bin:/bin", "HOME": str(self.home), "LANG": "C.UTF-8",
            "KUBECONFIG": cluster.path("kubeconfig"), "PYTHONPATH": str(REPOSITORY / "clients/python/src")}

    def prepare(self) -> None:
        subprocess.run([REPOSITORY / "scripts/test-python", "--install-only"], stdout=2, check=True, timeout=900)
        shutil.copytree(REPOSITORY / "cluster-configs", self.home / "cluster-configs", dirs_exist_ok=True)
        self.cluster.execute("iptables", "-A", "OUTPUT", "-d", f"{PODS},{SERVICES}", "-m", "owner", "--gid-owner", GROUP, "-j", "DROP")

    def write_overlay(self) -> None:
        """Sets the image, adds a shared volume, and lets eight workers fit on nodes that share this machine's cores."""
        worker = {"name": "worker", "imagePullPolicy": "Never", "resources": {"requests": {"cpu": "100m"}}, "volumeMounts": [SHARED_MOUNT]}
        patch = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "coterie-workers", "namespace": NAMESPACE},
                 "spec": {"template": {"spec": {"containers": [worker], "volumes": [SHARED_VOLUME]}}}}
        (folder := self.home / "overlay").mkdir(exist_ok=True)
        (folder / "claim.yaml").write_text(json.dumps({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "shared", "namespace": NAMESPACE},
            "spec": {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}}))
        (folder / "kustomization.yaml").write_text(json.dumps({
            "resources": ["../cluster-configs/kubernetes-jobs", "claim.yaml"], "patches": [{"patch": json.dumps(patch)}],
            "images": [{"name": "your-image", "newName": IMAGE.partition(":")[0]}]}))

    def push_image(self, edition: str) -> None:
        """Gives the tag of IMAGE to the check's tools, with this value of the variable EDITION."""
        layout = Path(self.cluster.path("tools"))

        def load(entry: Any) -> Any:
            return json.loads((layout / "blobs" / entry["digest"].replace(":", "/")).read_text())

        def store(entry: Any, document: Any) -> None:
            content = json.dumps(document).encode()
            entry.update(digest="sha256:" + hashlib.sha256(content).hexdigest(), size=len(content))
            (layout / "blobs" / entry["digest"].replace(":", "/")).write_bytes(content)

        entry = json.loads((layout / "index.json").read_text())["manifests"][-1]
        manifest = load(entry)
        config = load(manifest["config"])
        config["config"]["Env"] = ["PATH=/opt/science/bin:/usr/bin:/bin", f"EDITION={edition}"]
        store(manifest["config"], config)
        store(entry, manifest)
        entry["annotations"] = {"io.containerd.image.name": IMAGE}
        (layout / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [entry]}))
        with tarfile.open(archive := self.cluster.path("science.tar"), "w") as file:
            file.add(layout, ".")
        self.cluster.import_image(archive)

    @contextlib.contextmanager
    def running(self, name: str, script: str) -> Iterator[subprocess.Popen[bytes]]:
        """The script writes NAME.out and NAME.log."""
        words = self.cluster.enter(["setpriv", "--regid", GROUP, "--clear-groups", "bash", "-eo", "pipefail", "-c", "cd\n" + script])
        with open(self.home / f"{name}.out", "wb") as out, open(self.home / f"{name}.log", "wb") as log:
            process = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=out, stderr=log, env=self.environment, start_new_session=True)
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGTERM)
            process.wait(60)

    @contextlib.contextmanager
    def slow_uplink(self) -> Iterator[None]:
        """Meanwhile, 5 Mbit/s reach the kubelets, through which every tunnel leads."""
        self.cluster.execute("tc", "-batch", "-", input=f"""qdisc add dev {BRIDGE} root handle 1: htb
            class add dev {BRIDGE} parent 1: classid 1:1 htb rate 5mbit
            filter add dev {BRIDGE} parent 1: protocol ip u32 match ip dport 10250 0xffff flowid 1:1\n""")
        try:
            yield
        finally:
            self.cluster.execute("tc", "qdisc", "del", "dev", BRIDGE, "root")

    def read(self, name: str) -> str:
        return (self.home / name).read_text()

    def run(self, script: str, code: int = 0) -> str:
        """Its errors are in last.log."""
        with self.running("last", script) as process:
            if process.wait(600) != code:
                raise Failure(f"{script[:200]} exited with {process.returncode}: {self.read('last.log')[-1000:]}")
        return self.read("last.out")

    def ask(self, words: str) -> Any:
        return json.loads(self.run(f"coterie --json --timeout 10s {words}"))

    def kubectl(self, *words: str, **options: Any) -> str:
        return str(self.cluster.kubectl("--namespace", NAMESPACE, *words, timeout=400, **options))

    def await_workers(self, count: int) -> None:
        """Waits until `members` and `status` list this many worker nodes, which are those of the present pods."""
        def are_listed() -> bool:
            pods = json.loads(self.kubectl("get", "pods", "-l", WORKERS, "-o", "json"))["items"]
            names = sorted(pod["metadata"]["name"] for pod in pods if "deletionTimestamp" not in pod["metadata"])
            listed = sorted(member["name"] for member in self.ask("members")["members"] if member["worker"])
            return len(names) == count and names == listed == sorted(self.ask("status")["workers"])

        until(f"exactly {count} worker nodes are listed", are_listed, 300)

    def scale(self, count: int) -> None:
        self.kubectl("scale", "deployment/coterie-workers", f"--replicas={count}")
        self.await_workers(count)
