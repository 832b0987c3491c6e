"""Rolls a loaded three-node cluster from COMMIT to the working tree, one node at a time.

Pods, a queue worker and a scatter job of the old release run throughout. Before the first restart and after each one:
no container has restarted, every server pod reaches all others through Services, and scatter jobs of both clients give the
exact output, as does the old Python client through each node. The feature level must rise after the last node and not before. Run it after changing a wire or stored format.
"""

import argparse
import contextlib
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import upgrade_load as load
from release_cluster import (
    RELEASES,
    REPOSITORY,
    TIMEOUT,
    Client,
    Failure,
    Node,
    program_directory,
    require_root,
    run_isolated,
    stop,
    until,
    workspace,
)
from release_state import has_levels, have_pods_settled

BUILD_TIMEOUT = 2 * 3600
REPLICATED_JOBS_LEVEL = 2


def export(commit: str) -> Path:
    """The sources of a commit. They stay in .build with their build, for the next run."""
    git = ["git", "-C", str(REPOSITORY)]
    name = subprocess.check_output([*git, "rev-parse", "--verify", commit + "^{commit}"], text=True, timeout=TIMEOUT)
    sources = REPOSITORY / ".build/upgrade-check" / name.strip()
    if not sources.exists():
        sources.parent.mkdir(parents=True, exist_ok=True)
        archive = subprocess.check_output([*git, "archive", "--prefix=tree/", sources.name], timeout=TIMEOUT)
        with tempfile.TemporaryDirectory(dir=sources.parent) as partial:
            subprocess.run(["tar", "-xC", partial], input=archive, check=True, timeout=TIMEOUT)
            Path(partial, "tree").rename(sources)
    return sources


def build(sources: Path) -> Path:
    subprocess.run(["swift", "build"], cwd=sources, check=True, timeout=BUILD_TIMEOUT)
    return program_directory(str(sources / ".build/debug"))


def console_address(number: int) -> str:
    return f"127.0.0.1:{7800 + number}"


def await_agreement(nodes: list[Node]) -> None:
    def agree() -> bool:
        views = [node.client.json("status") for node in nodes]
        return all(
            view["leader"] and view["leader"]["id"] == views[0]["leader"]["id"]
            and view["members"]["alive"] == len(view["voters"]) == len(nodes)
            for view in views
        )

    until("all nodes are alive and agree on a leader", agree)


def await_level(nodes: list[Node]) -> int:
    """Waits until the cluster runs the highest level that all nodes know."""
    level: int = min(node.client.json("status")["featureLevel"]["node"] for node in nodes)
    until(f"feature level {level}", lambda: all(
        node.client.json("status")["featureLevel"]["cluster"] == level for node in nodes))
    return level


def roll(nodes: list[Node], old: Client, new: Client, wheel: Path | None) -> None:
    await_agreement(nodes)
    if not has_levels(old):
        raise Failure("the old release has no feature levels, and so no rolling upgrade: see docs/operations/upgrade.md")
    first_level = await_level(nodes)
    old.run("apply", "-f", str(RELEASES / "level-0.yaml"))
    servers = load.Servers()
    for node in nodes:
        servers.add(old, f"old-{node.name}", node.name)
    until("all pods have settled", lambda: have_pods_settled(old))
    containers = load.running_containers(old)
    backlog = load.put_jobs(old, "backlog", [f"kept-{number}" for number in range(200)])

    with load.streaming(old) as stream:
        def check(stage: int) -> None:
            is_old_client_behind = first_level < REPLICATED_JOBS_LEVEL <= await_level(nodes)
            stream.check_progress()
            for name, client, other in (("old", old, new), ("new", new, old)):
                servers.check(client)
                load.check_scatter(client, other, f"{name}-client-{stage}", other_can_fetch=other is new or not is_old_client_behind)
            if wheel:
                for number in range(len(nodes)):
                    load.check_python(old, wheel, f"http://{console_address(number)}")
            if lost := containers - load.running_containers(old):
                raise Failure(f"no longer running: {sorted(lost)}")
            print(f"ok  {stage} of {len(nodes)} nodes upgraded, feature level {await_level(nodes)}", flush=True)

        check(0)
        for stage, node in enumerate(nodes, 1):
            stop(node.process, signal.SIGTERM)
            node.start(new.programs)
            await_agreement(nodes)
            servers.add(new, f"new-{node.name}", node.name)
            check(stage)
        print(f"ok  {stream.finish()}")

    if await_level(nodes) >= REPLICATED_JOBS_LEVEL:
        load.check_old_job(old)
        load.check_retry(new)
        print("ok  the old client's jobs still run, and gather retry runs only the failed shard")

    with load.worker(new, "backlog"):
        load.expect_lines("the backlog", load.finished_jobs(new, "backlog"), backlog)
    print(f"ok  {len(backlog)} stored jobs in order, {len(containers)} containers never restarted")
    print(f"passed: feature level {first_level} -> {await_level(nodes)}")


def run(old_programs: Path, new_programs: Path, wheel: Path | None) -> None:
    addresses = [Node.address_of(number) for number in range(3)]
    joins = [word for address in addresses for word in ("--join", address)]
    with workspace("/var/tmp") as directory, contextlib.ExitStack() as stack:
        old, new = (Client(programs, directory, ",".join(addresses)) for programs in (old_programs, new_programs))
        Client(old_programs, directory).run("keygen", "cluster.key")
        nodes = [
            stack.enter_context(Node(old_programs, directory, number, "--expect", "3", "--http", console_address(number), *joins))
            for number in range(3)
        ]
        roll(nodes, old, new, wheel)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="scripts/upgrade-check", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    source = parser.add_mutually_exclusive_group(required=True)
    source.add_argument("commit", nargs="?", metavar="COMMIT", help="the old release, which is built")
    source.add_argument("--old", type=program_directory, metavar="DIR", help="built programs, instead of COMMIT")
    parser.add_argument("--new", type=program_directory, metavar="DIR", help="built programs, instead of the working tree")
    parser.add_argument("--old-python", type=Path, metavar="DIR", help="with --old: that release's clients/python/src")
    options = parser.parse_args()
    require_root()
    try:
        old = options.old or build(export(options.commit))
        new = options.new or build(REPOSITORY)
        wheel = options.old_python
        if options.commit and (sources := export(options.commit) / "clients/python/src").exists():
            wheel = sources
        if wheel and not load.PYTHON.exists():
            subprocess.run([REPOSITORY / "scripts/test-python", "--install-only"], check=True, timeout=BUILD_TIMEOUT)
    except (OSError, subprocess.SubprocessError) as error:
        sys.exit(f"cannot build the programs: {error}")
    # The script restarts without a network, and must not build again there.
    sys.argv[1:] = ["--old", str(old), "--new", str(new), *(["--old-python", str(wheel.resolve())] if wheel else [])]
    run_isolated(lambda: run(old, new, wheel))


if __name__ == "__main__":
    main()
