"""Gives a `Cluster` the setting of `up --like-ssh` without an sshd, for tests that kill and restart its agents."""

import json
from typing import TYPE_CHECKING

from hosts import Failure

# The differential test has another module of this name.
if TYPE_CHECKING:
    from cluster import Cluster


def turn_on(cluster: "Cluster") -> None:
    """Sends each node the requests of `up`. The login has the cluster's directory as its home."""
    hosts = {"cluster": "coterie", "mark": "test", "hosts": [], "likeSshRevision": 1}
    keep = {"verb": "keep", "name": "coterie", "list": hosts, "login": None, "autostart": False, "likeSsh": True}
    wait = {"verb": "awaitPlainNodes", "nodes": [member["id"] for member in cluster.client().json("members")["members"]]}
    session = cluster.client()
    session.environment["LANG"] = "C.UTF-8"
    directories = [cluster.directory / f"{node.name}-ssh" for node in cluster.nodes]
    for node, directory in zip(cluster.nodes, directories, strict=True):
        directory.mkdir()
        (directory / "data").symlink_to(node.data)
        (directory / "made-by-up").touch()
        (directory / "node.json").write_text(json.dumps({"mark": hosts["mark"]}))
    for request in (keep, wait):
        for directory in directories:
            if '"error"' in (answers := session.run("host-session", str(directory), "", stdin=json.dumps(request) + "\n")):
                raise Failure(answers)
    if cluster.client().run("scatter", "--index", "1", "--leaf", "id -u") != "0\n":
        raise Failure("jobs do not run as plain processes")
