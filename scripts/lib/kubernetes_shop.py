"""Examples/shop on Kubernetes, with only the changes that `expand` advises."""

import json
import subprocess
import tarfile
from typing import Any

from cluster import REPOSITORY

SHOP = REPOSITORY / "Examples/shop"
ASK = "import json, urllib.request as u; exit(not json.load(u.urlopen('http://localhost:4040/v1'))['leader'])"
#: For the leader's Service, and for the log sidecar, which cannot read standard output there.
CHANGES = {
    ', coterie.internal/leader: "true"': "",
    "annotations: {coterie.internal/allow": 'annotations: {coterie.internal/ready-only-as-leader: "true", coterie.internal/allow',
    "dispatcher.py]\n          readinessProbe: {tcpSocket: {port: 8000}":
        f'dispatcher.py]\n          readinessProbe: {{exec: {{command: [python3, -c, "{ASK}"]}}, timeoutSeconds: 10, failureThreshold: 1',
    """        - name: logs
          image: localhost/host
          restartPolicy: Always
          command: [coterie, sidecar, logs, --container, app, --to, "coterie:"]\n""": "",
}


def load_images(cluster: Any) -> None:
    subprocess.run([SHOP / "make-images", cluster.path("shop")], stdout=2, check=True, timeout=1800)
    with tarfile.open(cluster.path("shop.tar"), "w") as file:
        file.add(cluster.path("shop"), ".")
    cluster.import_image(cluster.path("shop.tar"))


def run(trial: Any) -> None:
    def curl(service: str, path: str, *words: str) -> str:
        address = trial.kubectl("get", "service", service, "-o", "jsonpath={.spec.clusterIP}")
        return str(trial.cluster.execute("curl", "-fsS", "--noproxy", "*", "--max-time", "10", *words, f"http://{address}{path}"))

    def works(order: int) -> bool:
        if trial.until(lambda: curl("web", f"/orders/{order}", "-XPUT", "-d", '{"name": "Ada", "total": "1.50", "express": true}'), 300, 2) is None:
            return False
        return trial.until(lambda: f"packed order {order} " in trial.kubectl("logs", "-l", "app.kubernetes.io/instance=packer", "-c", "worker")
                           and curl("web", "/search/red") and all(json.loads(curl("dispatcher", "/"))["leader"] for _ in range(10)), 180, 2) is not None

    manifest = (SHOP / "redis.yaml").read_text() + "---\n" + (SHOP / "shop.yaml").read_text()
    for old, new in CHANGES.items():
        manifest = manifest.replace(old, new)
    # The shop's own containers have no security contexts.
    trial.kubectl("label", "namespace", trial.namespace, "pod-security.kubernetes.io/enforce-")
    trial.kubectl("apply", "-f", "-", input=trial.coterie("expand", "--for", "kubernetes", "-f", "-", input=manifest))
    trial.say("the shop, changed as expand advises", works(1))
    trial.kubectl("set", "image", "deployment/dispatcher", "app=shop:2")
    images = ("get", "pods", "-l", "app=dispatcher", "-o", "jsonpath={.items[*].spec.containers[0].image}")
    seconds = trial.until(lambda: trial.kubectl(*images) == "shop:2 shop:2", 120, 1)
    trial.say("an update of the shop's leader", seconds is not None and works(2), secondsToReplace=seconds)
