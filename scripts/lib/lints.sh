#!/usr/bin/env bash
# The checks of `scripts/test` that need no build: formatting, licences, scripts and workflows.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/steps.sh

# Prints the files that hold scripts, but for those that predate these lints. A new file is checked without being listed.
candidates() {
    find .ci docs packaging scripts tests -type f ! -path 'tests/compose-cases/*' | grep -vxFf scripts/lib/unlinted.txt | sort
}

lint_python() {
    "$LONGSHORE_TEST_LINTERS/ruff" check --no-cache "$@"
    "$LONGSHORE_TEST_LINTERS/ruff" format --check --no-cache "$@"
}

cargo fmt --all --check
good "all Rust files are formatted"

for tool in cargo-deny actionlint; do
    if ! have "$tool" && install_from_conda "$tool" "$tool" --version; then PATH="$PATH:$(cache_directory)/$tool/bin"; fi
done

if cargo deny --version >/dev/null 2>&1; then
    cargo fetch --quiet
    cargo deny --offline --log-level error check bans licenses sources
else
    skip "licences and banned crates; they need cargo-deny"
fi

if have actionlint; then actionlint; else skip "the workflows; they need actionlint"; fi

if ! install_linters; then
    skip "lints of scripts; they need $missing"
    exit 0
fi
mapfile -t shell < <(candidates | xargs grep -IlE '^#!.*\b(ba)?sh$|^# shellcheck shell=' | grep -vE '\.(rs|md|py)$')
mapfile -t python < <(candidates | grep '\.py$')
mapfile -t typed < <(printf '%s\n' "${python[@]}" | grep -vP '^tests/(?!harness/|soak/|bench/)')
shellcheck --external-sources --source-path SCRIPTDIR "${shell[@]}"
lint_python --config=scripts/ruff.toml "${python[@]}"
lint_python tests/compose-cases
# fleet.py has few annotations.
"$LONGSHORE_TEST_LINTERS/mypy" --strict --cache-dir /dev/null --follow-imports silent --untyped-calls-exclude fleet "${typed[@]}"
"$LONGSHORE_TEST_LINTERS/mypy" --strict --cache-dir /dev/null tests/compose-cases
python3 -B tests/harness/promises_test.py
good "${#shell[@]} shell and ${#python[@]} Python files"
