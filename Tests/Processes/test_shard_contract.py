"""What a shard can rely on. Each case in shard_contract/ is a shell script that runs in a new directory, and fails at the first command that does."""

import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import small_pods
import stand_ins
from cluster import REPOSITORY

CASES = {f"{path.stem}/{name}": script for path in sorted(Path(__file__).with_name("shard_contract").glob("*.toml"))
         for name, script in tomllib.loads(path.read_text()).items()}
#: `same EXPECTED COMMAND…` compares the output, and `quiet` also wants no standard error.
#: `says CODE TEXT COMMAND…` wants this exit code, and the regular expression in the standard error.
#: `finished OPTION…` prints the id of a job that has ended. A job whose source still runs would say that it waits.
PRELUDE = r"""
run() { code=0; "$@" >"$T/out" 2>"$T/err" || code=$?; }
fail() { echo "$1; exit code $code" >&2; head -c 2000 "$T/out" "$T/err" >&2; exit 1; }
same() { local want=$1; shift; run "$@"; [ $code = 0 ] && [ "$(xargs <"$T/out")" = "$want" ] || fail "$*: wanted $want"; }
quiet() { same "$@"; [ ! -s "$T/err" ] || fail "$*: said something"; }
says() { local want=$1 text=$2; shift 2; run "$@"; [ $code = "$want" ] && grep -qE -- "$text" "$T/err" || fail "$*: wanted $want and $text"; }
printed() { [ "$(xargs <"$T/out")" = "$1" ] || fail "wanted the output $1"; }
said() { grep -qE -- "$1" "$T/err" || fail "wanted the message $1"; }
never_said() { ! grep -qE -- "$1" "$T/err" || fail "did not want the message $1"; }
finished() { local job; job=$(coterie scatter --detach "$@") && coterie gather wait "$job" >/dev/null && echo "$job"; }
py() { PYTHONPATH=$CLIENT "$PYTHON" -c "import coterie, os; cluster = coterie.connect(os.environ['URL'], token=os.environ['TOKEN']); $1"; }
"""


@pytest.mark.parametrize("name", CASES)
def test_contract(new_cluster, name):
    cluster = new_cluster(1, http=True)
    cluster.flags += ["--cdi-dir", str(stand_ins.describe_gpus(cluster.directory))]
    if name.startswith("level-7/"):
        cluster.nodes[0].environment["COTERIE_FEATURE_LEVEL"] = "7"
    with cluster:
        client = cluster.client()
        if "localhost/small/" in CASES[name]:
            small_pods.write_images(archive := str(cluster.directory / "images.tar"))
            client.run("image", "import", archive)
        (work := cluster.directory / "case/work").mkdir(parents=True)
        environment = client.environment | {
            "URL": f"http://127.0.0.1:{cluster.nodes[0].http_port}", "TOKEN": client.json("credential", "create", "--role", "operator")["key"],
            "CLIENT": str(REPOSITORY / "clients/python/src"), "PYTHON": sys.executable, "NODE": cluster.nodes[0].address, "T": str(work.parent),
        }
        done = subprocess.run(["bash", "-eu", "-c", PRELUDE + CASES[name]], cwd=work, env=environment, stdin=subprocess.DEVNULL,
                              stderr=subprocess.PIPE, text=True, errors="replace", timeout=150, check=False)
        assert done.returncode == 0, done.stderr
