name: Soak

on:
  schedule:
    - cron: "43 1 * * 6"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  soak:
    strategy:
      fail-fast: false
      matrix:
        # All checks together take longer than the six hours that a job may run.
        share: [1, 2, 3, 4, 5, 6, 7, 8]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      # As in test.yml.
      image: rust:1.95-bookworm
      options: --privileged --init --cgroupns host
      volumes: [/tmp]
    env:
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v5
        with:
          # Old releases are built from their commits.
          fetch-depth: 0
      - run: rustup component add clippy
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - run: git config --global --add safe.directory "$PWD"
      - name: Deal out the checks, longest first, and run this share
        shell: bash
        env:
          SHARE: ${{ matrix.share }}/${{ strategy.job-total }}
        run: scripts/soak --list | sort -k2,2nr | cut -d ' ' -f 1 | split --number "r/$SHARE" | xargs scripts/soak
