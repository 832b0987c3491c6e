# shellcheck shell=bash
# What every shell case starts with. Messages and documents go to standard error, which is not compared.
set -e -o pipefail

# api PATH [CURL-ARGUMENT…] sends a request below /v1 and prints its status. It fails on an error.
api() {
    local status
    status=$(curl -sS -H "Authorization: Bearer $(cat "$COTERIE_KEY_FILE")" -D "$HOME/headers" -o "$HOME/body" -w '%{http_code}' \
        "$COTERIE_URL/v1/$1" "${@:2}")
    echo "HTTP $status"
    grep -i '^coterie-warning:' "$HOME/headers" >&2 || true
    if grep -qi '^content-type: application/json' "$HOME/headers"; then cat "$HOME/body" >&2; fi
    [ "$status" -lt 400 ]
}

# submit JSON posts a job under the name $JOB.
submit() { jq --arg name "$JOB" '.name = $name' <<<"$1" | api gathers --data-binary @-; }

# body prints the body of the last answer.
body() { cat "$HOME/body"; }

# output prints the status and the body of the job's output.
output() { api "gathers/$JOB/output" && body; }
