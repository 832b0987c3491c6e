"""Gives a `Cluster` the setting of `up --like-ssh` without an sshd, for tests that kill and restart its agents."""

import json
from typing import TYPE_CHECKING, Any

from hosts import Failure

# The differential test has another module of this name.
if TYPE_CHECKING:
    from cluster import Cluster


def turn_on(cluster: "Cluster") -> None:
    """Sends each node the requests of `up`. The login has the cluster's directory as its home."""
    members = cluster.client().json("members")["members"]
    session = cluster.client()
    session.environment["LANG"] = "C.UTF-8"
    directories = [cluster.directory / f"{node.name}-ssh" for node in cluster.nodes]
    for node, directory in zip(cluster.nodes, directories, strict=True):
        directory.mkdir()
        (directory / "data").symlink_to(node.data)
        (directory / "made-by-up").touch()
        (directory / "agent.yaml").write_text(f"bind: {node.address}\n")
        (directory / "node.json").write_text('{"mark": "test"}')

    def ask(verb: str, **fields: object) -> Any:
        request = json.dumps({"verb": verb, "name": "coterie", "likeSsh": True, **fields})
        for directory in directories:
            answer = json.loads(session.run("host-session", str(directory), "", stdin=request + "\n").rpartition("coterie-host ")[2])
            if "error" in answer:
                raise Failure(f"{verb}: {answer}")
        return answer

    path = ask("look", flags=[], worker=False, loginEnv=False)["path"]
    entries = [{"host": member["name"], "id": member["id"], "path": path} for member in members]
    ask("keep", list={"cluster": "coterie", "mark": "test", "hosts": entries, "likeSshRevision": 1}, login=None, autostart=False, tunnels=False)
    ask("awaitPlainNodes", nodes=[member["id"] for member in members])
    if cluster.client().run("scatter", "--index", "1", "--leaf", "id -u") != "0\n":
        raise Failure("jobs do not run as plain processes")
