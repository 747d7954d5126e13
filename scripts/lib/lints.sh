#!/usr/bin/env bash
# The checks of `scripts/test all` that need no build: formatting, licences, scripts and workflows.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/lib/steps.sh

# Prints the files that hold scripts, but for those that predate these lints. A new file is checked without being listed.
candidates() {
    find .ci docs packaging scripts simulation tests -type f ! -path 'tests/compose-cases/*' | grep -vxFf scripts/lib/unlinted.txt | sort
}

lint_python() {
    "$LONGSHORE_TEST_LINTERS/ruff" check --no-cache "$@"
    "$LONGSHORE_TEST_LINTERS/ruff" format --check --no-cache "$@"
}

# lacks TOOL WHAT: fails, unless LONGSHORE_TEST_SKIPS names a file that collects what was skipped.
lacks() {
    [[ -n "${LONGSHORE_TEST_SKIPS:-}" ]] || die "cannot check $2 without $1${missing:+; install $missing}"
    skip "$2; they need $1"
    printf '%s\t%s\n' "$1" "$2" >>"$LONGSHORE_TEST_SKIPS"
}

# has_linter PROGRAM: installs it from conda-forge if it is not on the PATH.
has_linter() {
    have "$1" || { install_from_conda "$1" "$1" --version && PATH="$PATH:$(cache_directory)/$1/bin"; }
}

cargo fmt --all --check
good "all Rust files are formatted"
scripts/sim-is-production features

if cargo deny --version >/dev/null 2>&1 || has_linter cargo-deny; then
    cargo fetch --quiet
    cargo deny --offline --log-level error check bans licenses sources
else
    lacks cargo-deny "licences and banned crates"
fi

if has_linter actionlint; then actionlint; else lacks actionlint "the workflows"; fi

if install_missing python3=python3; then
    PYTHONPATH=tests/soak python3 -B -m unittest discover --buffer --start-directory tests/harness --pattern '*_test.py'
    python3 -B -m unittest discover --buffer --start-directory tests/manual --pattern '*_test.py'
    python3 -B tests/packaging/package_test.py
else
    lacks python3 "the harness, its tables, the manual and scripts/package"
fi

if ! install_linters; then
    lacks linters "shell and Python files"
    exit 0
fi
mapfile -t shell < <(candidates | xargs grep -IlE '^#!.*\b(ba)?sh$|^# shellcheck shell=' | grep -vE '\.(rs|md|py)$')
mapfile -t python < <(candidates | grep '\.py$')
mapfile -t typed < <(printf '%s\n' "${python[@]}" | grep -vP '^tests/(?!harness/|soak/|bench/|released/)')
shellcheck --external-sources --source-path SCRIPTDIR "${shell[@]}"
lint_python --config=scripts/ruff.toml "${python[@]}"
lint_python tests/compose-cases
# fleet.py has few annotations.
"$LONGSHORE_TEST_LINTERS/mypy" --strict --cache-dir /dev/null --follow-imports silent --untyped-calls-exclude fleet "${typed[@]}"
"$LONGSHORE_TEST_LINTERS/mypy" --strict --cache-dir /dev/null tests/compose-cases
good "${#shell[@]} shell and ${#python[@]} Python files"
