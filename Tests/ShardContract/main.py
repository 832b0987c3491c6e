"""`main.py PROGRAMS GROUP [CASE…]`: what a shard can rely on, on real agents. Needs root.

Each case is a shell script that runs in a new directory. It fails at the first command that does.
"""

import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "scripts/lib"))

import small_pods
import stand_ins
from cluster import Cluster, note, run_script

HERE = Path(__file__).resolve().parent
#: `same EXPECTED COMMAND…` compares the output, and `quiet` also wants no standard error.
#: `says CODE TEXT COMMAND…` wants this exit code, and the regular expression in the standard error.
PRELUDE = r"""
run() { code=0; "$@" >"$T/out" 2>"$T/err" || code=$?; }
fail() { echo "$1; exit code $code" >&2; head -c 2000 "$T/out" "$T/err" >&2; exit 1; }
same() { local want=$1; shift; run "$@"; [ $code = 0 ] && [ "$(xargs <"$T/out")" = "$want" ] || fail "$*: wanted $want"; }
quiet() { same "$@"; [ ! -s "$T/err" ] || fail "$*: said something"; }
says() { local want=$1 text=$2; shift 2; run "$@"; [ $code = "$want" ] && grep -qE -- "$text" "$T/err" || fail "$*: wanted $want and $text"; }
printed() { [ "$(xargs <"$T/out")" = "$1" ] || fail "wanted the output $1"; }
said() { grep -qE -- "$1" "$T/err" || fail "wanted the message $1"; }
never_said() { ! grep -qE -- "$1" "$T/err" || fail "did not want the message $1"; }
py() { PYTHONPATH=$CLIENT "$PYTHON" -c "import coterie, os; cluster = coterie.connect(os.environ['URL'], token=os.environ['TOKEN']); $1"; }
"""


def main():
    programs, group, names = Path(sys.argv[1]), sys.argv[2], sys.argv[3:]
    cases = tomllib.loads((HERE / f"{group}.toml").read_text())
    cluster, failed = Cluster(programs, 1, http=True), []
    cluster.flags += ["--cdi-dir", str(stand_ins.describe_gpus(cluster.directory))]
    with cluster:
        client = cluster.client()
        small_pods.write_images(archive := str(cluster.directory / "images.tar"))
        client.run("image", "import", archive)
        environment = client.environment | {
            "URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}", "TOKEN": client.json("credential", "create", "--role", "operator")["key"],
            "CLIENT": str(HERE.parents[1] / "clients/python/src"), "PYTHON": str(HERE.parents[1] / ".build/pytest/bin/python"),
            "NODE": cluster.nodes[0].address,
        }
        for name in names or cases:
            directory = Path(tempfile.mkdtemp(dir=cluster.directory))
            directory.chmod(0o755)
            (work := directory / "work").mkdir()
            try:
                subprocess.run(["bash", "-eu", "-c", PRELUDE + cases[name]], cwd=work, env=environment | {"T": str(directory)},
                               stdin=subprocess.DEVNULL, timeout=150, check=True)
            except subprocess.SubprocessError:
                note(f"FAILED: {name}")
                failed.append(name)
    print(f"{len(names or cases) - len(failed)} passed, {len(failed)} failed: {' '.join(failed)}")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(run_script(main))
