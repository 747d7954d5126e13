#!/usr/bin/env bash
# Uses the processor time that the end-to-end tests leave while they wait. Fails if a simulation fails.
#
#   spare-time.sh SIM [TARGETS...]   runs the simulations, and then builds these targets of cargo
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/steps.sh

# Linux shares the processors between sessions first, so this needs a session of its own.
{ echo 19 >/proc/self/autogroup; } 2>/dev/null || true
renice 19 $$ >/dev/null

# These come first: a build locks the target folder, which the tests need for their start.
scripts/lib/simulations.sh "$1"

(($# > 1)) || exit 0
step "Building the unit tests"
# The caller builds them again, and fails there.
scripts/lib/cargo-for-tests build "${@:2}" || true
