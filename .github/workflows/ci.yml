# Runs every test for each pull request and each push to main, and checks the dependencies for security advisories.
name: ci

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

env:
  # The parts after `lints` are those of `cargo test`.
  FAST_PARTS: lints unit core simulation binary

jobs:
  # Reports the common mistakes long before the job `test` ends.
  fast:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container:
      image: python:3.11-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
      - uses: ./.github/actions/prepare
      - run: .ci/run ${{ env.FAST_PARTS }}

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests need root and Debian's packages, and create namespaces and containers of their own. The containers'
    # overlays cannot be stored on Docker's overlay, so /tmp is a volume.
    container:
      image: python:3.11-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
      - uses: ./.github/actions/prepare
      - run: .ci/run --all --except ${{ env.FAST_PARTS }}

  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo deny check advisories
