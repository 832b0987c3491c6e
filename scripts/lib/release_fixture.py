#!/usr/bin/env python3
"""Has the programs of a release write the stored state that StoredStateTests opens.

DIRECTORY/state.tar.gz holds:
  crashed/    the data directory of a running agent, as a crash leaves it
  stopped/    the same directory after an orderly stop
  saved.snap  the output of `snapshot save`
  restored/   the data directory that `snapshot restore` made of it, which has a snapshot instead of a log
  unfinished/ the running agent of another cluster, with a worker node and jobs that wait
  hosted/     the stopped node of a third cluster, which `up --hosts` has started twice
  interrupted/, crowded/, containers/   the running agents of release_clusters.py
  scheduled/  the running agent of a cluster whose CronJob submits jobs
  *.key       the keys of these throwaway clusters
DIRECTORY/answers.json holds what the release itself said about the first cluster, and answers-NAME.json about the last four.
The fixtures of earlier releases lack the parts that came later.
"""

import json
import signal
import subprocess
import sys
import tarfile
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from cluster import TIMEOUT, Client, Node, isolate_mounts, new_parser, program_directory, run_script, stop, workspace
from release_clusters import LEVEL_6_NODES, scheduled_node
from release_state import hosted_data, populated_node, unfinished_node

JOBS = [
    "table", "merged", "mend", "cached", "sheet", "misaligned", "pieces", "stage", "reused", "report", "halfway", "broken", "blocked", "tagged",
    "superseded", "refreshed", "unprepared", "samples", "upper", "joined", "traced", "columns", "inherited", "saved", "updated", "settled",
]
QUESTIONS = [
    "queue list", "gather list", "get pods", *(f"queue peek {job}" for job in range(2, 8)),
    "credential list", "key list", "image list", "rollout history deployment/rolled",
    "get deployments", "get statefulsets", "get daemonsets", "get jobs", "get cronjobs", "get workqueues",
    "get leaderelections", "get services", "get pvc", "get configmaps", "get secrets",
    "queue settings mail", *(f"gather show {job}" for job in JOBS), "rollout history deployment/judged",
]
# These change with time, with the directory, in a restore, or when the pods start again.
VOLATILE = {
    "file", "status", "generation", "nodeName", "waiting", "nextAgeMilliseconds", "usage", "downNodes", "podAddresses", "names", "allNamed",
}


def stable(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: stable(member) for key, member in value.items() if key not in VOLATILE}
    return [stable(item) for item in value] if isinstance(value, list) else value


def archived(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leaves out preallocated segments, and the scratch directories of pods, which hold files of the host."""
    if "/spare-" in entry.name or "/pods/" in entry.name:
        return None
    entry.uname = entry.gname = ""
    entry.mtime = 0
    return entry


def add_running(archive: tarfile.TarFile, node: Node, name: str) -> None:
    """Adds the data directory as a crash would leave it."""
    node.process.send_signal(signal.SIGSTOP)
    try:
        archive.add(node.data, name, filter=archived)
    finally:
        node.process.send_signal(signal.SIGCONT)


def save_answers(path: Path, answers: dict[str, Any]) -> None:
    lines = [f"{json.dumps(question)}: {json.dumps(answer)}" for question, answer in answers.items()]
    path.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def add_cluster(archive: tarfile.TarFile, running: AbstractContextManager[Node], name: str, target: Path) -> None:
    with running as node:
        node.client.run("upgrade", "hold")
        questions = ["gather list", "get deployments"]
        save_answers(target / f"answers-{name}.json", {question: stable(node.client.json(*question.split())) for question in questions})
        add_running(archive, node, name)
    archive.add(node.cluster.key, f"{name}.key", filter=archived)


def record(programs: Path, target: Path) -> None:
    isolate_mounts()
    # Stored pods may name the program, so it runs from a neutral path.
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/mnt"], check=True, timeout=TIMEOUT)
    subprocess.run(["mount", "--mkdir", "--bind", programs, "/mnt/bin"], check=True, timeout=TIMEOUT)
    programs = Path("/mnt/bin")
    target.mkdir(parents=True, exist_ok=True)
    with workspace("/mnt") as directory, tarfile.open(target / "state.tar.gz", "w:gz") as archive:
        # The tests run a minute after the snapshot below. This cluster comes before it, so that its CronJob is due by then.
        (directory / "scheduled").mkdir()
        add_cluster(archive, scheduled_node(programs, directory / "scheduled"), "scheduled", target)
        with populated_node(programs, directory) as node:
            client = node.client
            client.run("cordon", node.name)
            client.run("upgrade", "hold")
            answers = {question: stable(client.json(*question.split())) for question in QUESTIONS}
            client.run("snapshot", "save", "saved.snap")
            answers["snapshot inspect saved.snap"] = stable(client.json("snapshot", "inspect", "saved.snap"))
            add_running(archive, node, "crashed")
            stop(node.process, signal.SIGINT)
        archive.add(node.data, "stopped", filter=archived)
        Client(programs, directory).run("snapshot", "restore", "saved.snap", "--data", "restored")
        (directory / "cluster.key").write_bytes((node.data / "keys/cluster.key").read_bytes())
        (directory / "unfinished").mkdir()
        with unfinished_node(programs, directory / "unfinished") as other:
            add_running(archive, other, "unfinished")
        other.cluster.key.rename(directory / "unfinished.key")
        for name, running_node in LEVEL_6_NODES.items():
            (directory / name).mkdir()
            add_cluster(archive, running_node(programs, directory / name), name, target)
        (directory / "laptop").mkdir()
        hosted = hosted_data(programs, directory / "laptop")
        archive.add(hosted, "hosted", filter=archived)
        archive.add(hosted / "keys/cluster.key", "hosted.key", filter=archived)
        for path in [directory / "restored", directory / "saved.snap", *sorted(directory.glob("*.key"))]:
            archive.add(path, path.name, filter=archived)
    save_answers(target / "answers.json", answers)


if __name__ == "__main__":
    parser = new_parser(__doc__, binaries=False)
    parser.add_argument("programs", type=program_directory, help="the directory with the programs of the release")
    parser.add_argument("directory", type=Path, help="where to write, such as testdata/releases/COMMIT")
    options = parser.parse_args()
    sys.exit(run_script(lambda: record(options.programs, options.directory)))
