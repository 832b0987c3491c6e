"""Rolls a loaded three-node cluster from the previous release to the working tree, one node at a time, as docs/operations/upgrade.md says.

The pods of the first release run throughout. During each upgrade, so do a queue worker and a scatter job of the release before it.
Before the first restart and after each one: no container has restarted, every server pod reaches all others through Services, and scatter
jobs of both clients give the exact output, as does the old Python client through each node. The feature level must rise after the last
node and not before. Run it after changing a wire or stored format.
"""

import contextlib
import itertools
import signal
import subprocess
from dataclasses import dataclass
from pathlib import Path

from checks import upgrade_load as load
from cluster import RELEASES, REPOSITORY, Client, Cluster, Failure, install_packages, new_parser, program_directory, require_root, until
from release_state import has_levels, have_pods_settled
from releases import BUILD_TIMEOUT, PREVIOUS, export, programs

REPLICATED_JOBS_LEVEL = 2


@dataclass(frozen=True)
class Release:
    name: str
    programs: Path
    python_client: Path | None = None

    def client(self, cluster: Cluster) -> Client:
        return Client(self.programs, cluster.directory, ",".join(node.address for node in cluster.nodes))


def prepare(text: str) -> Release:
    """`text` is COMMIT or COMMIT=DIR."""
    commit, _, directory = text.partition("=")
    python_client = export(commit) / "clients/python/src"
    return Release(commit, program_directory(directory) if directory else programs(commit), python_client if python_client.exists() else None)


def build_working_tree() -> Path:
    subprocess.run([REPOSITORY / "scripts/build-release"], check=True, timeout=BUILD_TIMEOUT)
    return program_directory(str(REPOSITORY / ".build/release"))


def roll(cluster: Cluster, servers: load.Servers, containers: set[str], step: int, before: Release, after: Release) -> None:
    old, new = before.client(cluster), after.client(cluster)
    first_level = cluster.await_level()
    is_legacy = first_level < REPLICATED_JOBS_LEVEL

    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(load.streaming(old, f"old-{step}", may_trap=is_legacy))]
        if is_legacy:
            # The manual says to run long jobs from an upgraded client.
            streams.append(stack.enter_context(load.streaming(new, f"new-{step}")))

        def check(stage: int) -> None:
            level = cluster.await_level()
            for stream in streams:
                stream.check_progress()
            servers.check(old)
            load.check_scatter(old, new, f"old-client-{step}-{stage}", other_can_fetch=True, other_must_wait=False)
            servers.check(new)
            load.check_scatter(new, old, f"new-client-{step}-{stage}", other_can_fetch=not is_legacy or level < REPLICATED_JOBS_LEVEL,
                               other_must_wait=is_legacy)
            if before.python_client:
                for node in cluster.nodes:
                    load.check_python(old, before.python_client, f"http://127.0.0.1:{node.http_port}")
            if lost := containers - (running := load.running_containers(old)):
                raise Failure(f"no longer running: {sorted(lost)}; new: {sorted(running - containers)}")
            print(f"ok  {before.name} -> {after.name}: {stage} of {len(cluster.nodes)} nodes upgraded, feature level {level}", flush=True)

        check(0)
        for stage, node in enumerate(cluster.nodes, 1):
            cluster.kill([node.name], signal.SIGTERM)
            node.programs = after.programs
            cluster.start([node.name])
            cluster.await_agreement()
            servers.add(new, f"new-{step}-{node.name}", node.name)
            check(stage)
        for stream in streams:
            print(f"ok  {stream.finish()}", flush=True)


def run(releases: list[Release]) -> None:
    with Cluster(releases[0].programs, keep_pods=True, http=True) as cluster:
        first, last = releases[0].client(cluster), releases[-1].client(cluster)
        if not has_levels(first):
            raise Failure("the old release has no feature levels, and so no rolling upgrade: see docs/operations/upgrade.md")
        levels = [cluster.await_level()]
        first.run("apply", "-f", str(RELEASES / "level-0.yaml"))
        first.run("apply", "--wait", "-f", "-", stdin=load.TIMED_WORKLOADS)
        servers = load.Servers()
        for name in cluster.names:
            servers.add(first, f"old-{name}", name)
        until("all pods have settled", lambda: have_pods_settled(first))
        containers = load.running_containers(first)
        backlog = load.put_jobs(first, "backlog", [f"kept-{number}" for number in range(200)])

        for step, (before, after) in enumerate(itertools.pairwise(releases), 1):
            roll(cluster, servers, containers, step, before, after)
            levels.append(cluster.await_level())
            if levels[-1] >= REPLICATED_JOBS_LEVEL:
                for release in releases[:step]:
                    load.check_old_job(release.client(cluster))
                load.check_retry(after.client(cluster), f"retried-{step}")
                print("ok  the jobs of all earlier clients still run, and gather retry runs only the failed shard", flush=True)

        load.check_timed_workloads(last, containers, levels[-1])
        with load.worker(last, "backlog"):
            load.expect_lines("the backlog", load.finished_jobs(last, "backlog"), backlog)
        print(f"ok  {len(backlog)} stored jobs in order, {len(containers)} containers never restarted")
        print(f"passed: feature level {' -> '.join(map(str, levels))}")


def main() -> None:
    parser = new_parser(__doc__, binaries=False)
    parser.add_argument("releases", nargs="*", default=[PREVIOUS], metavar="COMMIT[=DIR]",
                        help=f"oldest first (default: {PREVIOUS}); each is built, unless DIR has its programs")
    parser.add_argument("--binaries", type=program_directory, metavar="DIR", help="the new programs (default: a release build of the working tree)")
    options = parser.parse_args()
    require_root()
    install_packages("run")
    releases = [*map(prepare, options.releases), Release("new", options.binaries or build_working_tree())]
    if any(release.python_client for release in releases):
        subprocess.run([REPOSITORY / "scripts/test-python", "--install-only"], check=True, timeout=BUILD_TIMEOUT)
    run(releases)
