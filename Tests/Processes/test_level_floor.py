"""This release starts in a cluster below its lowest feature level. The previous release plays an old one, with COTERIE_FEATURE_LEVEL."""

import shutil
import signal
from pathlib import Path

import pytest
import releases
from cluster import TIMEOUT, until
from ssh_desk import machines
from ssh_lab import install_programs

OLD, FLOOR = 4, 7


@pytest.fixture
def old_cluster(new_cluster, previous_programs):
    cluster = new_cluster(programs=previous_programs)
    for node in cluster.nodes:
        node.environment["COTERIE_FEATURE_LEVEL"] = str(OLD)
    with cluster:
        assert cluster.await_level() == OLD
        cluster.client().run("queue", "put", "mail", stdin="kept")
        cluster.client().run("scatter", "--name", "stored", "--args", "--leaf", "echo $1", stdin="a\nb\n")
        yield cluster


def install(node, programs):
    node.programs = programs
    node.environment.clear()


def level(node):
    return node.client.json("status")["featureLevel"]


def log(node):
    return (node.cluster.directory / f"{node.name}.log").read_text()


def test_a_new_cluster_limited_to_the_floor_takes_its_commands(new_cluster):
    cluster = new_cluster(1)
    node = cluster.nodes[0]
    node.environment["COTERIE_FEATURE_LEVEL"] = str(FLOOR)
    with cluster:
        assert node.client.run("scatter", "--index", "1", "--checkpoint", "state", "--leaf", "echo new") == "new\n"
        assert level(node)["cluster"] == FLOOR


@pytest.mark.parametrize("is_held", [False, True])
@pytest.mark.long
@pytest.mark.deadline(releases.BUILD_TIMEOUT)
def test_a_stopped_cluster_rises_without_its_absent_member(old_cluster, programs, is_held):
    first, second, absent = old_cluster.nodes
    if is_held:
        first.client.run("upgrade", "hold")
    old_cluster.kill(old_cluster.names, with_pods=True)
    for node in (first, second):
        install(node, programs)
    old_cluster.start([first.name, second.name])
    assert first.client.run("gather", "result", "stored") == "a\nb\n"
    assert "kept" in second.client.run("queue", "peek", "mail")
    assert second.client.run("scatter", "--index", "1", "--checkpoint", "state", "--leaf", "echo new") == "new\n"
    assert (level(first)["cluster"], level(first)["held"]) == (FLOOR, is_held)

    absent.start()
    assert absent.process.wait(TIMEOUT) == 5
    assert "the release that the other nodes run" in log(absent)
    assert first.is_running and second.is_running

    install(absent, programs)
    old_cluster.start([absent.name])
    old_cluster.await_agreement()
    if is_held:
        assert level(absent)["cluster"] == FLOOR
        first.client.run("upgrade", "finish")
    assert old_cluster.await_level() > FLOOR


@pytest.mark.long
@pytest.mark.deadline(releases.BUILD_TIMEOUT)
def test_an_agent_exits_beside_an_old_release_and_can_go_back(old_cluster, programs, previous_programs):
    node = old_cluster[old_cluster.leader()]
    old_cluster.kill([node.name], signal.SIGTERM)
    install(node, programs)
    node.start()
    assert node.process.wait(TIMEOUT) == 5
    assert "upgrade all nodes to 0.7.0 first; or stop all nodes" in log(node)

    node.programs, node.environment["COTERIE_FEATURE_LEVEL"] = previous_programs, str(OLD)
    old_cluster.start([node.name])
    old_cluster.await_agreement()
    until("all nodes have the old level", lambda: all(level(each)["cluster"] == OLD for each in old_cluster.nodes))
    assert node.client.run("gather", "result", "stored") == "a\nb\n"


@pytest.mark.long
@pytest.mark.deadline(releases.BUILD_TIMEOUT)
def test_up_names_the_old_release_that_runs_on_ssh_hosts(programs, previous_programs, tmp_path):
    """It must not advise a recovery. The previous programs get an earlier number, which is all that a client checks."""
    for source in previous_programs.glob("coterie*"):
        if source.is_file():
            Path(shutil.copy(source, tmp_path)).write_bytes(source.read_bytes().replace(b"0.7.0", b"0.6.0"))
    with machines(tmp_path, "lab1") as (desk, _):
        desk.run("coterie up --detach --no-autostart --hosts lab1 && echo kept | coterie queue put mail")
        desk.run("mv /home/bin /home/earlier", "root")
        install_programs(programs, Path(f"/proc/{desk.pid}/root/home"))
        said = desk.run("! coterie up --detach --name coterie 2>&1")
        assert "runs release 0.6.0" in said and "--lost" not in said, said
        assert "kept" in desk.run("coterie down && coterie up --detach --name coterie && coterie queue peek mail")
