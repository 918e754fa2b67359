# Checked with actionlint, but not yet run on a forge.
name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        node: [20, 24] # the oldest that the TypeScript SDK supports, and a maintained one
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: golang:1.26-bookworm # root on Debian, so the checks install what they need
      options: --init --shm-size=8g
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the smoke tests build the last release
      - uses: actions/setup-node@v4
        with:
          node-version: ${{ matrix.node }}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
