"""A real Prometheus, with the supplied rules, watches a cluster in which one voter answers gossip but has no TCP."""

import json
import signal
import subprocess
import time
import urllib.request
from pathlib import Path

from checks.lasting_cluster import THIRD, LastingCluster
from checks.lasting_faults import FAULTS
from cluster import REPOSITORY, Failure, install_packages, stop, until

ADDRESS = "127.0.0.1:9090"
EXPECTED = {"CoterieNoSpareVoter", "CoterieProblems"}
#: The longest `for` of those rules, and a margin.
WAIT_SECONDS = 420


def labels(expression: str, label: str) -> set[str]:
    time.sleep(1)
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{ADDRESS}/api/v1/query", f"query={expression}".encode(), timeout=10) as answer:
        return {series["metric"][label] for series in json.load(answer)["data"]["result"]}


def alerts_fire(programs: Path) -> str:
    install_packages("test")
    with LastingCluster(programs, http=True) as cluster:
        cluster.enter_host(THIRD)
        settings = cluster.directory / "prometheus.json"
        settings.write_text(json.dumps({
            "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
            "rule_files": [str(REPOSITORY / "cluster-configs/monitoring/alerts.yml")],
            "scrape_configs": [{"job_name": "coterie", "static_configs": [{"targets": [f"127.0.0.1:{cluster[THIRD].http_port}"]}]}]}))
        with open(cluster.directory / "prometheus.log", "w") as log:
            server = subprocess.Popen(["prometheus", f"--config.file={settings}", f"--web.listen-address={ADDRESS}",
                                       f"--storage.tsdb.path={cluster.directory / 'series'}"], stderr=log)
        cluster.cleanup.callback(stop, server, signal.SIGTERM)
        until("Prometheus has scraped the node", lambda: labels("coterie_voters", "job"))
        if early := labels("ALERTS", "alertname") & EXPECTED:
            raise Failure(f"a healthy cluster raises {early}")
        with FAULTS["no-tcp"].strike(cluster):
            began = time.monotonic()
            until(f"{EXPECTED} fire", lambda: labels('ALERTS{alertstate="firing"}', "alertname") >= EXPECTED, WAIT_SECONDS)
            seconds = time.monotonic() - began
        until("the alerts end", lambda: not labels("ALERTS", "alertname") & EXPECTED)
        return f"both alerts fired within {seconds:.0f} s, and ended with the fault"
