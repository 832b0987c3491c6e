"""Runs cases on a cluster of one build's programs."""

import concurrent.futures
import contextlib
import hashlib
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from cases import FOLDER, Case, Result
from cluster import Cluster

CASE_SECONDS = 300
#: A returned file that is larger is recorded by its digest.
LARGEST_QUOTED_FILE = 400
WARNING = re.compile(r'(?m)^coterie: .*|(?i:^coterie-warning:).*|"warnings":\[".*|\b(?:Job|Version)Warning: .*')
#: Cases take turns on the cores, and say so.
WAIT = re.compile(r"\bwaits\b")


@dataclass(frozen=True)
class Run:
    case: Case
    result: Result
    stderr: str
    seconds: float

    @property
    def warnings(self) -> list[str]:
        return [line for line in WARNING.findall(self.stderr) if not WAIT.search(line)]


def as_text(data: bytes) -> str:
    return data.decode(errors="backslashreplace")


def describe(path: Path) -> str:
    if path.is_symlink():
        return f"link to {os.readlink(path)}"
    if path.is_dir():
        return "folder"
    data = path.read_bytes()
    content = as_text(data) if len(data) <= LARGEST_QUOTED_FILE else f"{len(data)} bytes, SHA-256 {hashlib.sha256(data).hexdigest()}"
    return f"{path.stat().st_mode & 0o777:o} {content}"


def run_case(case: Case, directory: Path, environment: dict[str, str]) -> Run:
    work, home = directory / "work", directory / "home"
    work.mkdir(parents=True)
    home.mkdir()
    for name, text in (case.files | ({"main.py": case.python} if case.python else {})).items():
        (work / name).parent.mkdir(parents=True, exist_ok=True)
        (work / name).write_text(text, encoding="utf-8")
    command = [sys.executable, "main.py"] if case.python else ["bash", "-c", (FOLDER / "prelude.sh").read_text(encoding="utf-8") + case.shell]
    begun = time.monotonic()
    # The streams are files, because a pipe would stay open as long as any process that the case has left.
    with open(directory / "stdout", "wb") as stdout, open(directory / "stderr", "ab") as stderr:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, cwd=work, start_new_session=True,
                                   env=environment | {"HOME": str(home), "JOB": directory.name})
        try:
            process.wait(CASE_SECONDS)
        except subprocess.TimeoutExpired:
            stderr.write(f"\nThe case was killed after {CASE_SECONDS} s.\n".encode())
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    files = {str(path.relative_to(work / "out")): describe(path) for path in sorted(work.glob("out/**/*"))}
    result = Result(process.wait(), as_text((directory / "stdout").read_bytes()), files)
    return Run(case, result, as_text((directory / "stderr").read_bytes()), time.monotonic() - begun)


def run_cases(cases: Sequence[Case], programs: Path, python_client: Path, parallel: int) -> Iterator[Run]:
    """Starts a new cluster, and yields the runs as they end."""
    os.umask(0o022)
    pool = concurrent.futures.ThreadPoolExecutor(parallel)
    # The cluster stops first, which ends the cases that are running after an interruption.
    with pool, Cluster(programs, 1, http=True) as cluster:
        environment = cluster.client().environment | {
            "LANG": "C.UTF-8", "TZ": "UTC", "GIT_CONFIG_NOSYSTEM": "1", "PYTHONPATH": str(python_client / "src"),
            "COTERIE_URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}",
        }
        futures = [pool.submit(run_case, case, cluster.directory / f"case-{number}", environment) for number, case in enumerate(cases)]
        try:
            for future in concurrent.futures.as_completed(futures):
                yield future.result()
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
