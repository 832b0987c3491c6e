#!/usr/bin/env bash
# Runs generated jobs on a cluster and as a serial program, and compares the outcomes. Needs root.
#   scripts/check differential [--seed N] [--cases N] [--short] [--only SEED…] [--parallel N] [--chains N [--earlier DIR]] [--uploads] [--like-ssh] [--programs DIR] [--python-client DIR]
set -euo pipefail
repository=$(realpath "$(dirname "$0")/../../..")
python=$repository/.build/pytest/bin/python
if [ "${1:-}" = --help ] && [ ! -x "$python" ]; then exec sed -n '2,3s/^# //p' "$0"; fi
if [ "${1:-}" != --help ]; then "$repository/scripts/test-python" --install-only; fi
# The test has a module `cluster` of its own, so it imports the harness as `lib.cluster`.
PYTHONPATH=$repository/scripts:$repository/scripts/lib exec "$python" "$repository/Tests/Differential/main.py" "$@"
