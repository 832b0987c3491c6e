"""Commands find a member by its name, also at a node that has only just started."""

import signal

from cluster import TIMEOUT, until


def test_a_new_agent_is_given_time_to_hear_of_a_member(new_cluster):
    with new_cluster(3) as cluster:
        cluster.await_agreement()
        client = cluster["n0"].client
        until("all nodes vote", lambda: len(client.json("status")["voters"]) == 3)
        assert "there is no member n9" in client.attempt("cordon", "n9").stderr
        for name in cluster.others("n0"):
            cluster.send(name, signal.SIGSTOP)
        cluster.kill(["n0"])
        cluster.start(["n0"])
        cordon = client.start("cordon", "cordon", "n2")
        until("the command waits", lambda: "has heard of all members" in (cluster.directory / "cordon.log").read_text())
        for name in cluster.others("n0"):
            cluster.send(name, signal.SIGCONT)
        assert cordon.wait(TIMEOUT) == 0, (cluster.directory / "cordon.log").read_text()
        until("n2 is cordoned", lambda: client.json("status")["cordoned"] == ["n2"])
