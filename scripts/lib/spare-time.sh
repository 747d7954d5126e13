#!/usr/bin/env bash
# spare-time.sh COMMAND...: runs a command in the processor time that others leave. Start it in a session of its own.
set -euo pipefail

# Linux shares the processors between sessions first.
{ echo 19 >/proc/self/autogroup; } 2>/dev/null || true
exec nice -n 19 "$@"
