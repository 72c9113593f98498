#!/usr/bin/env bash
# Applies the same fault to a Leader stream and a Quorum stream on a temporary three-node cluster, and explains the
# outcome. It fails if an outcome differs from the explanation. Usage: demo-consistency.sh [BIN_DIR]
set -euo pipefail

PATH="$(cd "${1:-bin}" && pwd):$PATH"
dir=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null; wait; rm -rf "$dir"' EXIT
export FELIX_CLI_CONFIG="$dir/dev/felixctl.toml"
export FELIX_NODE_HEARTBEAT_INTERVAL_MS=500 FELIX_NODE_EXPIRY_TIMEOUT_MS=8000 # shorter waits than the defaults

step() { printf '\n%s\n' "$*"; }
fail() { printf 'Unexpected outcome: %s\n' "$*" >&2; exit 1; }

# retry COMMAND...: repeats a command until it succeeds, for up to a minute.
retry() {
  local deadline=$((SECONDS + 60))
  until "$@" >"$dir/output" 2>&1; do
    ((SECONDS < deadline)) || fail "$*: $(cat "$dir/output" "$dir/cluster.log")"
    sleep 0.1
  done
}

# field NODE NAME: prints a field of a node's entry in the ready file.
field() { tr '{' '\n' <"$dir/ready.json" | sed -nE "/\"id\":\"$1\"/s/.*\"$2\":\"?([^\",]*).*/\1/p"; }
leader_of() { felixctl shard ls -o json | awk -F'"' -v s="$1" '$2 == "topic" {n = $4} $2 == "leader" && n == s {print $4}'; }
has_records() { [[ -n $(felixctl sub "$1" --exit) ]]; }
is_down() { [[ $(felixctl node info "$1" -o json) == *'"down"'* ]]; }

# publish STREAM RECORD EXPECTED [FLAG...]: publishes one record, and prints and checks the outcome.
publish() {
  local outcome=acknowledged
  felixctl pub "$1" "$2" --idempotent=false "${@:4}" >"$dir/output" 2>&1 || outcome='not acknowledged'
  printf '   %-9s publish %-12s %s\n' "$1" "$2" "$outcome"
  [[ $outcome == "$3" ]] || fail "$(cat "$dir/output")"
}

# show STREAM RECORD...: prints a stream, and checks that it holds the records.
show() {
  retry felixctl sub "$1" --exit
  printf '   %-9s holds: %s\n' "$1" "$(grep -vx busy "$dir/output" | xargs)"
  for record in "${@:2}"; do grep -qx "$record" "$dir/output" || fail "$1 lost $record"; done
}

step '1. Start three nodes, and create a Leader stream and a Quorum stream with three replicas each.'
felix cluster --nodes 3 --data-dir "$dir" --free-ports --ready-file "$dir/ready.json" >"$dir/cluster.log" 2>&1 &
retry test -f "$dir/ready.json"
# --routing creates a native stream, whose leader commits alone. A Kafka topic would wait for its followers.
felixctl stream create leader --consistency leader --routing modulo >/dev/null
node=$(leader_of leader)
for i in {1..9}; do # placement rotates over the nodes, and both streams need the same leader
  quorum=quorum-$i
  felixctl stream create "$quorum" --consistency quorum >/dev/null
  [[ $(leader_of "$quorum") != "$node" ]] || break
done
followers=()
for n in node-1 node-2 node-3; do [[ $n == "$node" ]] || followers+=("$(field "$n" pid)"); done
address=$(field "$node" native)
echo "   $node leads both, which are named leader and $quorum."
publish "$quorum" healthy acknowledged
# Keep the Leader stream busy. After an idle second its next write needs the controllers, which step 2 freezes.
while echo busy; do sleep 0.1; done | felixctl pub leader --brokers "$address" >/dev/null 2>&1 &
writer=$!
retry has_records leader
publish leader healthy acknowledged --brokers "$address"

kill -STOP "${followers[@]}"
step "2. Freeze both followers, so that $node is alone."
publish leader alone acknowledged --brokers "$address"
kill "$writer"
publish "$quorum" alone 'not acknowledged' --brokers "$address" --timeout 2s
echo '   A busy Leader stream needs only its own log while its lease lasts. Quorum waits for a second copy.'

step "3. Kill $node, resume the followers, and wait until its lease has expired."
kill -KILL "$(field "$node" pid)"
kill -CONT "${followers[@]}"
publish "$quorum" failed-over acknowledged --timeout 30s
retry is_down "$node"
publish leader failed-over 'not acknowledged' --timeout 2s
echo "   Quorum moved to $(leader_of "$quorum"), because any two replicas together hold every acknowledged record."
echo "   Leader stays offline, because only $node is known to have the record \"alone\"."

step "4. Restart $node."
felix serve --config "$(field "$node" config)" >>"$dir/$node.log" 2>&1 &
show leader healthy alone
show "$quorum" healthy failed-over

cat <<END

Neither stream lost an acknowledged record. A record that was not acknowledged may or may not be stored.
Leader saves a network round trip per write, but had the disk of $node been destroyed, "alone" could have been lost.
Quorum survives the loss of any one node. See docs/guides/cluster.md.
END
