"""Rolls a loaded three-node cluster from the previous release to the working tree, one node at a time, as docs/operations/upgrade.md says.

The pods of the previous release run throughout, and so do a queue worker and a scatter job of its client.
Before the first restart and after each one: no container has restarted, every server pod reaches all others through Services, and scatter
jobs of both clients give the exact output, as do both Python clients through each node. The feature level must rise after the last
node and not before. Run it after changing a wire or stored format.
"""

import itertools
import signal
import subprocess
from pathlib import Path

import releases
from checks import upgrade_load as load
from cluster import RELEASES, REPOSITORY, Client, Cluster, Failure, install_packages, new_parser, program_directory, require_root, until
from release_state import have_pods_settled
from releases import BUILD_TIMEOUT, PREVIOUS


def build_working_tree() -> Path:
    subprocess.run([REPOSITORY / "scripts/build-release"], check=True, timeout=BUILD_TIMEOUT)
    return program_directory(str(REPOSITORY / ".build/release"))


def roll(cluster: Cluster, servers: load.Servers, containers: set[str], old: Client, new: Client) -> None:
    python_clients = [tree / "clients/python/src" for tree in (releases.export(), REPOSITORY)]
    with load.streaming(old, "stream") as stream:
        def check(stage: int) -> None:
            level = cluster.await_level()
            stream.check_progress()
            servers.check(old)
            load.check_scatter(old, new, f"old-client-{stage}")
            servers.check(new)
            load.check_scatter(new, old, f"new-client-{stage}")
            for node, python_client in itertools.product(cluster.nodes, python_clients):
                load.check_python(old, python_client, f"http://127.0.0.1:{node.http_port}")
            if lost := containers - (running := load.running_containers(old)):
                raise Failure(f"no longer running: {sorted(lost)}; new: {sorted(running - containers)}")
            print(f"ok  {stage} of {len(cluster.nodes)} nodes upgraded, feature level {level}", flush=True)

        check(0)
        for stage, node in enumerate(cluster.nodes, 1):
            cluster.kill([node.name], signal.SIGTERM)
            node.programs = new.programs
            cluster.start([node.name])
            cluster.await_agreement()
            servers.add(new, f"new-{node.name}", node.name)
            check(stage)
        print(f"ok  {stream.finish()}", flush=True)


def run(previous: Path, programs: Path) -> None:
    with Cluster(previous, keep_pods=True, http=True) as cluster:
        addresses = ",".join(node.address for node in cluster.nodes)
        old, new = Client(previous, cluster.directory, addresses), Client(programs, cluster.directory, addresses)
        first_level = cluster.await_level()
        old.run("apply", "-f", str(RELEASES / "level-0.yaml"))
        old.run("apply", "--wait", "-f", "-", stdin=load.TIMED_WORKLOADS)
        servers = load.Servers()
        for name in cluster.names:
            servers.add(old, f"old-{name}", name)
        until("all pods have settled", lambda: have_pods_settled(old))
        containers = load.running_containers(old)
        backlog = load.put_jobs(old, "backlog", [f"kept-{number}" for number in range(200)])

        roll(cluster, servers, containers, old, new)
        last_level = cluster.await_level()
        load.check_old_job(old)
        load.check_retry(new, "retried")
        print("ok  the old client's jobs still run, and gather retry runs only the failed shard", flush=True)

        load.check_timed_workloads(new, containers)
        with load.worker(new, "backlog"):
            load.expect_lines("the backlog", load.finished_jobs(new, "backlog"), backlog)
        print(f"ok  {len(backlog)} stored jobs in order, {len(containers)} containers never restarted")
        print(f"passed: feature level {first_level} -> {last_level}")


def main() -> None:
    parser = new_parser(__doc__, binaries=False)
    parser.add_argument("--previous", type=program_directory, metavar="DIR", help=f"the previous release's programs (default: build {PREVIOUS} once)")
    parser.add_argument("--binaries", type=program_directory, metavar="DIR", help="the new programs (default: a release build of the working tree)")
    options = parser.parse_args()
    require_root()
    install_packages("run")
    subprocess.run([REPOSITORY / "scripts/test-python", "--install-only"], check=True, timeout=BUILD_TIMEOUT)
    run(options.previous or releases.programs(), options.binaries or build_working_tree())
