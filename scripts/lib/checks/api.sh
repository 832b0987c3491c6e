#!/usr/bin/env bash
# Sends generated requests to every operation of /openapi.json, on a cluster of its own, and fails on a status of 500 or an answer that
# the document does not describe. Needs root, because the cluster runs in a network namespace with loopback only. Installs schemathesis.
#   scripts/check api [--install] [SCHEMATHESIS OPTION…]      the programs are those in COTERIE_BINARIES, or .build/release
set -euo pipefail
case "${1:-}" in -h | --help)
    sed -n '2,4p' "$0" | cut -c3-
    exit 0
    ;;
esac
cd "$(dirname "$0")/../../.."
tools=$PWD/.build/schemathesis
version=schemathesis==4.32.5
if [ "$(cat "$tools/version" 2>/dev/null)" != $version ]; then
    python3 -m venv --clear "$tools"
    if ! "$tools/bin/python" -m pip install --quiet --disable-pip-version-check $version; then
        echo "scripts/check api: cannot install $version (pip needs access to PyPI)" >&2
        exit 1
    fi
    echo $version >"$tools/version"
fi
if [ "${1:-}" = --install ]; then exit 0; fi
if [ -z "${COTERIE_CHECK_API_INSIDE:-}" ]; then COTERIE_CHECK_API_INSIDE=1 exec unshare --net scripts/lib/checks/api.sh "$@"; fi

ip link set lo up
program=$(realpath -es "${COTERIE_BINARIES:-.build/release}/coterie")
work=$(mktemp -d)
export PATH=${program%/*}:$PATH XDG_STATE_HOME=$work/state
unset COTERIE_ADDRESS COTERIE_CLUSTER COTERIE_KEY_FILE
cd "$work"
trap 'coterie down >/dev/null; rm -rf "$work"' EXIT
coterie up --detach --nodes 1 --data "$work/data" >/dev/null
coterie credential create --role operator --file api.key >/dev/null 2>&1
url=http://127.0.0.1:7631
token="Authorization: Bearer $(cat api.key)"
curl -fsS --retry 20 --retry-connrefused --retry-delay 1 $url/readyz >/dev/null
# Generated names find nothing, so most requests get the id of this job.
curl -fsS -H "$token" $url/v1/gathers -d '{"name": "known", "leaf": "echo out; echo error >&2", "index": 2}' >/dev/null
curl -fsS -H "$token" $url/v1/gathers/known/output >/dev/null
check() {
    "$tools/bin/python" -c 'from schemathesis.cli import schemathesis; schemathesis()' --config-file "$1" run $url/openapi.json -H "$token" \
        --phases coverage,fuzzing --max-examples 25 --request-timeout 60 --checks \
        not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance,ignored_auth "${@:2}"
}
# Generated commands must not run, and no request may wait for long.
coterie cordon node0 >/dev/null
cat >hooks.py <<'END'
import schemathesis

@schemathesis.hook
def before_call(context, case, kwargs):
    wait = case.body.get("waitMilliseconds") if isinstance(case.body, dict) else None
    if isinstance(wait, (int, float)) and 5 < wait <= 3600000:
        case.body["waitMilliseconds"] = 5
END
export SCHEMATHESIS_HOOKS=$work/hooks.py
printf '[parameters]\n"query.timeoutMilliseconds" = 1\n' | tee any.toml >known.toml
printf '"path.id" = "known"\n"path.shard" = "0"\n"path.part" = "stderr"\n' >>known.toml
check known.toml --include-path-regex '^/v1/gathers/.id.' --exclude-method DELETE --exclude-path-regex retry "$@"
# The job of a retry or of a generated submission waits for the node, and so would requests for its results and logs. Events have no end.
check known.toml --include-path-regex retry "$@"
check any.toml --exclude-path-regex '/(events|out|output|results|gathers/.id./logs)$' "$@"
