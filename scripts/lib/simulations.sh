#!/usr/bin/env bash
# The simulations of `scripts/test` and `scripts/soak`. SIM is longshore-sim.
#
#   simulations.sh SIM                    the fixed runs and planted bugs of simulation/suite
#   simulations.sh SIM twice              also its long runs, and every run must repeat its trace
#   simulations.sh SIM short              a few runs, for an unoptimised simulator
#   simulations.sh SIM bugs SEED          a tenth of all planted bugs, chosen by the seed
#   simulations.sh SIM seeds FIRST COUNT  COUNT seeds over all profiles, and as many of `applications`
#
# Only `short` and `seeds` work without the feature `mutants`. The first two need Python 3.11.
set -euo pipefail
sim="$(realpath "${1:?the first argument is the path of longshore-sim}")"
cd "$(dirname "$0")/../.."
source scripts/lib/steps.sh

suite() {
    step "Simulation: profiles, scenarios, plans that have found bugs, and planted bugs"
    python3 -B simulation/suite/suite.py "$sim" "$@"

    step "Simulation: QUIC repeats its trace, and a changed byte changes it"
    # The tests beside it may leave it little time.
    "$sim" verify-determinism --timeout 1h --seeds 2 --profile network --nodes 3 --minutes 0.3 --transport quic --flip
}

short() {
    step "Simulation: a host with three projects dies"
    "$sim" run --scenario host-dies --seed 1 --capsule none

    step "Simulation: a network that fails, without and with a planted bug"
    local run=("$sim" run --profile network --seed 2 --nodes 3 --minutes 0.3 --capsule none) status=0
    "${run[@]}"
    "${run[@]}" --mutant commit-on-a-minority >/dev/null || status=$?
    ((status == 1)) || die "the checkers have missed the planted bug commit-on-a-minority (exit code $status)"
    good "the checkers find a leader that commits without a majority"
}

bugs() {
    local tenth="${1: -1}" names
    [[ "$tenth" == [0-9] ]] || die "SEED must be a number, not '$1'"
    mapfile -t names < <("$sim" mutants --list --format json | sed -n 's/^ *"name": "\(.*\)",$/\1/p' | sed -n "$((tenth + 1))~10p")
    step "Simulation: ${#names[@]} planted bugs"
    "$sim" mutants "${names[@]}"
}

seeds() {
    local range="$1..$(($1 + $2))" folder profile status failed=false
    folder="$(mktemp -d -t longshore-seeds-XXXX)"
    for profile in all applications; do
        step "Simulation: seeds $range, profile $profile"
        status=0
        "$sim" sweep --seeds "$range" --profile "$profile" --quic-percent 10 --results "$folder/results.jsonl" --capsules "$folder" ||
            status=$?
        case "$status" in
            0) ;;
            # A random plan may take a group's majority for good. The summary names those seeds.
            4) say "    no violation, but the undecided seeds above prove nothing" ;;
            130) exit 130 ;;
            *) failed=true ;;
        esac
    done
    if "$failed"; then die "seeds have failed; their capsules are in $folder"; fi
    rm -r "$folder"
}

case "${2:-}" in
    '') suite ;;
    twice) suite --long --twice ;;
    short) short ;;
    bugs) bugs "${3:?SEED is missing}" ;;
    seeds) seeds "${3:?FIRST is missing}" "${4:?COUNT is missing}" ;;
    *) die "unknown part $2; choose from twice, short, bugs and seeds" ;;
esac
