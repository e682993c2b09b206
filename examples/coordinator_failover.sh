#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# A distributed test run that survives the death of its coordinator. The script starts three nodes
# and a worker of its own. It needs quorate, pytest and curl in PATH.
set -euo pipefail

work="$(mktemp -d)"
trap 'kill -9 $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$work"' EXIT
host="127.2.$(($$ / 250 % 250)).$(($$ % 250 + 1))"  # a loopback address that no other cluster uses
export QUORATE_NODES="$host:8101,$host:8102,$host:8103"
for n in 1 2 3; do
  env -i "$(command -v quorate)" server --node $n --data "$work/$n" --storage-segment-bytes 1MiB \
    --http-listen "$host:810$n" --resp-listen "" --raft-listen "$host:910$n" \
    --cluster-nodes "1=$host:9101,2=$host:9102,3=$host:9103" 2>"$work/$n.log" &
  pids[n]=$!
done
get() { curl -fs --retry 60 --retry-delay 1 --retry-all-errors -o "$work/response" "$@"; }
for n in 1 2 3; do get "$host:810$n/readyz"; done

mkdir "$work/project"
cd "$work/project"
cat >test_shop.py <<END
import pathlib, time, pytest

@pytest.mark.parametrize("number", range(20))
def test_order(number):
    pathlib.Path("$work/started").touch()
    while not pathlib.Path("$work/killed").exists():
        time.sleep(0.05)
END
quorate worker --cpu 1 >"$work/worker.log" 2>&1 &
quorate test pytest &
run=$!

until [ -e "$work/started" ]; do kill -0 $run; sleep 0.1; done
leader="$(get -w '%header{Quorate-Node}' "$host:8101/v1/workers")"
echo "the tests are running; killing their coordinator, node $leader"
disown "${pids[leader]}"  # otherwise bash would print its whole command line
kill -9 "${pids[leader]}"
touch "$work/killed"
wait $run
