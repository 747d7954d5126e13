name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        part: [unit, system]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # The tests make their images from Debian's packages, and start engines of their own.
      image: rust:1.95-bookworm
      options: --privileged --init --cgroupns host
      # Engines cannot keep their layers on the container's overlay file system.
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v5
      - run: rustup component add clippy rustfmt
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest,cargo-deny
      - uses: mamba-org/setup-micromamba@v2
      # ioredis needs a newer one than Debian's.
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run ${{ matrix.part }}

  macos-client:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.95 --profile minimal
      - run: cargo +1.95 test --locked --package longshore-client --test binary
