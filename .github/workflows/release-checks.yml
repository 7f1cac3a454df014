# Runs the release checks every week, each in its own job.
name: release-checks

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
      - id: list
        run: |
          parts=$(sed -n 's/^readonly release_parts=(\(.*\))$/\1/p' tests/run | jq -ceR 'split(" ")')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  check:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: python:3.11-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          fetch-depth: 0 # The upgrade tests build earlier releases.
      - uses: ./.github/actions/prepare
      - env:
          PART: ${{ matrix.part }}
        run: .ci/run "$PART"
