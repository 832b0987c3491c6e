#!/bin/sh
# Packs the order whose number is on standard input. If Redis fails, so does the job, and it is tried again.
set -eu
number=$(cat)
total=$(redis-cli -e hget "order:$number" total)
redis-cli -e hset packed "$number" "$total" >/dev/null
echo "packed order $number from $COTERIE_TUBE"
