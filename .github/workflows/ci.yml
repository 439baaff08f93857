# All stages are in .ci/run, so that they can be run without GitHub.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  gates:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # Each change gets the usual stages, which are the first entry, and two rare ones. Once a
        # week, and on request, the remaining rare stages run, with the deep models.
        stages: >-
          ${{ fromJSON(contains(fromJSON('["push", "pull_request"]'), github.event_name)
          && '["", "oracles example-tests"]'
          || '["oracles example-tests", "seeded-bugs large-search", "foreign-logs slow-pages", "deep"]') }}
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
