name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  soak:
    uses: ./.github/workflows/soak.yml

  package:
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04, build: --trained }
          - { arch: arm64, runner: ubuntu-24.04-arm, build: --full }
    runs-on: ${{ matrix.runner }}
    container:
      # The system of the build decides which glibc the hosts need.
      image: rust:1.95-bookworm
      # The training starts engines, as the tests do.
      options: --privileged --init --cgroupns host
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2
      - name: Compare the tag with the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: git config --global --add safe.directory "$PWD"
      - run: mkdir dist && scripts/package ${{ matrix.build }} --output dist
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: dist

  publish:
    needs: [test, soak, package]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          merge-multiple: true
      - run: sha256sum longshore* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md." longshore* SHA256SUMS
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
