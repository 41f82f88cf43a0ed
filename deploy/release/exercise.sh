#!/bin/sh
# Runs a local cluster of BINARY under the usual kinds of load, for SECONDS each, and fails if an
# operation fails or a lock is shared. It uses the loopback ports 26225 to 29227.
#
#   deploy/release/exercise.sh BINARY SECONDS
set -eu

binary=$(realpath "${1:?usage: exercise.sh BINARY SECONDS}")
seconds=${2:?usage: exercise.sh BINARY SECONDS}
addresses=127.0.0.1:26225,127.0.0.1:26226,127.0.0.1:26227

log=$(mktemp)
"$binary" dev --port 26225 >"$log" 2>&1 &
cluster=$!
# Only a process that stops in order writes its profile.
trap 'kill $cluster && wait $cluster; rm "$log"' EXIT
for tries_left in $(seq 120 -1 0); do
    ! grep --quiet ' leads' "$log" || break
    if [ "$tries_left" = 0 ] || ! kill -0 $cluster; then
        cat "$log" >&2
        exit 1
    fi
    sleep 0.5
done

bench() {
    "$binary" bench --addrs "$addresses" --seconds "$seconds" "$@"
}
bench
bench --connections 64 --label-bytes 32
bench --keys 1
bench --keys 1 --tasks 1
bench --keys 50000 --tries 20
bench --keys 4000 --connections 64 --lease 2 --renew
