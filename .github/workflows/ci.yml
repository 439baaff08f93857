# All stages are in .ci/run, so that they can be run without GitHub.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gates:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        # The first job runs the usual stages.
        stages: ["", "oracles example-tests"]
    container:
      # The script installs Debian's packages as root.
      image: rust:1-bookworm
      # Some tests create network namespaces, and Chromium needs shared memory.
      options: --init --privileged --shm-size=1g
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # The checkout belongs to another user than the container's root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The Redis clients and ESLint need a newer Node.js than Debian's.
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: .ci/run ${{ matrix.stages }}
