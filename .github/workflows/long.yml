# Checked with actionlint, but not yet run on a forge. A rule that could not be judged fails its job.
name: Long runs
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  run:
    strategy:
      fail-fast: false
      matrix:
        command:
          - .ci/run all gate
          - .ci/run all system
          - .ci/run all race
          - .ci/run all long
          - .ci/run all long-race
          - .ci/run all platforms
          - .ci/run all celery
          - .ci/run all reliability
          - .ci/run all nightly-1
          - .ci/run all nightly-2
          - .ci/run all nightly-3
          - .ci/run all mutant-tests
          - .ci/run all mutant-runs
          - make fuzz FUZZTIME=1m
          - make test/rest test/long RAPID_SEED=0 RAPID_CHECKS=300
          - go run golang.org/x/vuln/cmd/govulncheck@latest ./...
    runs-on: ubuntu-latest
    timeout-minutes: 300
    container:
      image: golang:1.26-bookworm
      options: --init --shm-size=8g
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # make compat builds the releases
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - uses: dtolnay/rust-toolchain@stable
        if: matrix.command == '.ci/run all platforms'
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.command == '.ci/run all platforms' || matrix.command == '.ci/run all reliability'
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: ${{ matrix.command }}
