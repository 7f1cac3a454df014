# Searches for new faults with fresh seeds every week. A safety violation that it finds blocks a release.
name: search

on:
  schedule:
    - cron: "17 3 * * 3"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  search:
    strategy:
      fail-fast: false
      matrix:
        part: [simulation-fresh, chaos-fresh]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: python:3.11-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
      - uses: ./.github/actions/prepare
      - env:
          PART: ${{ matrix.part }}
        run: .ci/run "$PART"
