# Runs the parts of .ci/run as parallel jobs. docs/dev/testing.md describes them.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.parts }}
    strategy:
      fail-fast: false
      matrix:
        parts:
          - format scripts dependencies ui deploy
          - browser pods packages
          - lints
          - tests
          - simulation
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      # .ci/install needs Debian 12, and some tests mount file systems.
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # Some checks read the files of earlier releases, and the tests build the last one.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
      - name: Install Python
        run: |
          micromamba create -q -y -p /opt/python -c conda-forge "python=$(cat .python-version)"
          echo /opt/python/bin >>"$GITHUB_PATH"
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          # Otherwise .ci/common makes it a link, and the cache would keep only that.
          mkdir target
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ strategy.job-index }}
          cache-directories: ~/.cache/granary/released
      - run: .ci/run ${{ matrix.parts }}
