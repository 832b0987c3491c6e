"""Checks the Python client with other people's programs and environments. Needs root, and a network for the downloads.

  cpython    CPython's tests of multiprocessing.Pool and of executors, on coterie.Pool and coterie.Executor
  examples   published programs print the same with one line added, or fail or warn (Tests/PythonPools/examples.toml)
  conda      a conda environment with Python 3.12 and NumPy works on nodes with another Python and no index; needs micromamba
  versions   the client's comparisons with a process pool pass with the oldest Python that it supports, and the newest; needs micromamba
"""

import io
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from pathlib import Path
from typing import Any

from cluster import REPOSITORY, Cluster, install_packages, new_parser, require_root, workspace

CASES = REPOSITORY / "Tests/PythonPools"
CLIENT = REPOSITORY / "clients/python"
ENVIRONMENT = REPOSITORY / ".build/python-pools"
PACKAGES = ["deap==1.4.4", "inspyred==1.0.3", "numpy==2.4.6", "platypus-opt==1.4.1"]
PARTS = ["cpython", "examples", "conda", "versions"]
#: micromamba takes the newest release for a name without a version.
VERSIONS = ["python=3.10", "python"]
VERSION_TESTS = [f"tests/test_{name}.py" for name in ("language", "process_pool", "shared_objects", "modules", "ordinary", "spawn", "pool")]
TIMEOUT = 900
SHOWN_LINES = 4
#: So many examples may need more than the added line, and so many of the others may warn.
MOST_FAILING = 3
MOST_WARNING = 1

ADDED_LINE = "import coterie, concurrent.futures as f, multiprocessing as m; f.ProcessPoolExecutor = coterie.Executor; m.Pool = coterie.Pool; del f, m"
CONDA_PROGRAM = """
import sys, coterie, numpy

def describe(size):
    return float(numpy.linalg.norm(numpy.ones((size, size)) @ numpy.eye(size))), numpy.__version__, sys.version, sys.prefix

with coterie.Executor() as pool:
    found = [pool.submit(describe, 3).result(), *coterie.connect().map(describe, [3]).values()]
print(found)
sys.exit(not all(each[:3] == describe(3)[:3] and each[3] != sys.prefix for each in found))
"""


def run(cluster: Cluster, words: list[str], directory: Path, python: Path = ENVIRONMENT / "bin/python") -> tuple[int, str]:
    """The exit code, and both streams."""
    variables = {"PATH": os.defpath, "HOME": str(cluster.directory), "PYTHONPATH": str(CLIENT / "src"), "COTERIE_KEY_FILE": str(cluster.key)}
    variables["COTERIE_URL"] = f"http://127.0.0.1:{cluster.nodes[0].http_port}"
    done = subprocess.run([str(python), *words], cwd=directory, env=variables, capture_output=True, text=True, timeout=TIMEOUT)
    return done.returncode, done.stdout + done.stderr


def download(example: dict[str, Any], source: str, folder: Path) -> Path:
    """Unpacks the program's folder, and returns the program."""
    clone = REPOSITORY / ".build/python-examples" / example["repository"]
    if not clone.exists():
        subprocess.run(["git", "clone", "--quiet", "--bare", f"{source}/{example['repository']}", clone], check=True, timeout=TIMEOUT)
    path = Path(example["path"])
    archive = subprocess.check_output(["git", "-C", clone, "archive", example["commit"], path.parent], timeout=TIMEOUT)
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        files.extractall(folder, [member for member in files if member.isfile()])
    return folder / path


def judge(cluster: Cluster, example: dict[str, Any], program: Path) -> str:
    """The order and the number of equal lines depend on which worker is first, so lines are compared as sets."""

    def outcome(first_line: str) -> tuple[int, str, set[str]]:
        program.write_text(f"{first_line}\n{example.get('setup', '')}\n{text}")
        code, output = run(cluster, [program.name, *example.get("arguments", [])], program.parent)
        lines = re.sub(example.get("varies", "$^"), "", output).splitlines()
        return code, output, {line for line in lines if not line.startswith("coterie: shipping")}

    text = program.read_text()
    their_code, their_output, theirs = outcome("")
    if their_code:
        sys.exit(f"{program} fails with a process pool:\n{their_output}")
    code, output, ours = outcome(ADDED_LINE)
    if (code, ours) == (0, theirs):
        return "same"
    warnings = re.findall(r"(?:Job|Version)Warning: .*", output)
    for line in warnings + (output.splitlines()[-1:] if code else sorted(ours ^ theirs)[:SHOWN_LINES]):
        print(f"    {line}")
    if code:
        return "fails"
    if not warnings:
        return "SILENT"
    return "same, but warns" if ours >= theirs else "warns"


def check_examples(cluster: Cluster, programs: list[tuple[dict[str, Any], Path]]) -> bool:
    verdicts = []
    for example, program in programs:
        verdicts.append(judge(cluster, example, program))
        print(f"{verdicts[-1]:16}{example['repository'].partition('/')[2]}: {program.name}", flush=True)
    silent, warning = verdicts.count("SILENT"), verdicts.count("same, but warns")
    working = verdicts.count("same") + warning
    print(f"{working} of {len(verdicts)} work, {warning} of them with a warning; {silent} differ silently")
    return not silent and len(verdicts) - working <= MOST_FAILING and warning <= MOST_WARNING


def create_environment(prefix: Path, *packages: str) -> Path:
    """Returns its interpreter."""
    command = ["micromamba", "create", "--yes", "--quiet", "--prefix", str(prefix), "--channel", "conda-forge", *packages]
    subprocess.run(command, check=True, timeout=TIMEOUT)
    return prefix / "bin/python"


def check_version(requirement: str, binaries: Path) -> bool:
    """The tests start clusters of their own. Pods see /opt, so workers use the same interpreter without an upload for each test."""
    with tempfile.TemporaryDirectory(prefix="coterie-", dir="/opt") as folder:
        os.chmod(folder, 0o755)
        python = create_environment(Path(folder, "python"), requirement, "pip")
        libraries = [*(CLIENT / "pinned.txt").read_text().split(), "ipython", "joblib", "pytest"]
        subprocess.run([python, "-m", "pip", "install", "--quiet", "--root-user-action=ignore", *libraries], check=True, timeout=TIMEOUT)
        subprocess.run([python, "--version"], check=True, timeout=TIMEOUT)
        variables = os.environ | {"COTERIE_BINARIES": str(binaries.resolve())}
        command = [str(python), "-m", "pytest", "-p", "no:cacheprovider", "--quiet", "--tb=short", *VERSION_TESTS]
        return subprocess.run(command, cwd=CLIENT, env=variables, timeout=TIMEOUT).returncode == 0


def main() -> int:
    parser = new_parser(__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    parser.add_argument("--source", default="https://github.com", help="the URL or folder that has the examples' repositories as OWNER/NAME")
    parser.add_argument("--only", default="", metavar="TEXT", help="only the examples with this in their path")
    options = parser.parse_args()
    parts = options.parts or PARTS
    if unknown := set(parts) - set(PARTS):
        parser.error(f"there is no part {unknown.pop()}")
    require_root()
    install_packages("python-pools")
    # The nodes have this Python, and its tests.
    tools = [str(REPOSITORY / "scripts/lib/install-tools"), str(ENVIRONMENT), *(CLIENT / "pinned.txt").read_text().split(), *PACKAGES]
    subprocess.run(tools, env=os.environ | {"PATH": f"/usr/bin:{os.environ['PATH']}"}, check=True, timeout=TIMEOUT)
    failed = []
    if "versions" in parts:  # It comes first, because this process has no network once it has started a cluster.
        parts = [part for part in parts if part != "versions"]
        failed += [requirement for requirement in VERSIONS if not check_version(requirement, Path(options.binaries))]
        print(f"versions: {'FAILED with ' + ', '.join(failed) if failed else 'passed'}", flush=True)
    # Pods have a /var/tmp of their own, so they see none of these files.
    with workspace() as folder:
        examples = tomllib.loads((CASES / "examples.toml").read_text())["example"] if "examples" in parts else []
        chosen = [example for example in examples if options.only in example["path"]]
        programs = [(example, download(example, options.source, folder / str(number))) for number, example in enumerate(chosen)]
        if "conda" in parts:
            create_environment(folder / "conda", "python=3.12", "numpy", "cloudpickle", "pathspec")
        with Cluster(options.binaries, http=True) as cluster:
            for part in parts:
                if part == "examples":
                    has_passed = check_examples(cluster, programs)
                else:
                    if part == "conda":
                        code, output = run(cluster, ["-c", CONDA_PROGRAM], cluster.directory, folder / "conda/bin/python")
                    else:
                        code, output = run(cluster, ["-B", "-m", "unittest", "cpython"], CASES)
                    print(output, end="")
                    has_passed = code == 0
                print(f"{part}: {'passed' if has_passed else 'FAILED'}", flush=True)
                failed += [] if has_passed else [part]
    return 1 if failed else 0
