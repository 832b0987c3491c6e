#!/usr/bin/env bash
# Runs a corpus of ordinary jobs, and compares the results with those of the previous release. Needs root.
#   scripts/check corpus [--binaries DIR] [--parallel N] [--record] [PATTERN…]
set -euo pipefail
repository=$(realpath "$(dirname "$0")/../../..")
python=$repository/.build/pytest/bin/python
if [ "${1:-}" = --help ] && [ ! -x "$python" ]; then exec sed -n '2,3s/^# //p' "$0"; fi
if [ "${1:-}" != --help ]; then "$repository/scripts/test-python" --install-only; fi
PYTHONPATH=$repository/scripts/lib exec "$python" "$repository/Tests/Corpus/main.py" "$@"
