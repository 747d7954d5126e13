#!/usr/bin/env bash
# The part of `scripts/test` that needs only processor time. Usage: simulations.sh LONGSHORE_SIM [twice]
set -euo pipefail
# shellcheck source=scripts/lib/steps.sh
source "$(dirname "$0")/steps.sh"
export sim="$1"

# The tests beside it may leave it little time.
verify() { "$sim" verify-determinism --timeout 1h "$@"; }
# Each change of the program gives a plan another course. So a group may lose most of its replicas, and a checker cannot finish
# its work (exit code 4).
run_plan() { "$sim" run --plan "$1" --capsule none || (($? == 4)); }
run_scenario() { "$sim" run --seed 1 --scenario "$1" --capsule none; }
if [[ "${2:-}" == twice ]]; then run_scenario() { verify --seeds 1 --scenario "$1"; }; fi
export -f verify run_plan run_scenario

# each COMMAND: runs COMMAND with each line of the input, one for each core, and keeps their outputs apart.
each() {
    # shellcheck disable=SC2016 # The variables of the inner shell.
    xargs --max-procs "$(nproc)" -I '{}' bash -c 'output="$($0 "$1" 2>&1)"; status=$?; echo "$output"; exit "$status"' "$1" '{}'
}

step "Simulation: every profile twice, and every scenario"
# `scripts/bench determinism` runs more seeds, and all of them with both transports. This one has many faults and few calls.
verify --seeds 2 --profile all
verify --seeds 2 --transport quic --flip
"$sim" scenarios --format json | sed -n 's/^ *"name": "\(.*\)",$/\1/p' | each run_scenario

step "Simulation: plans that have found bugs"
printf '%s\n' simulation/regressions/*.json | each run_plan
