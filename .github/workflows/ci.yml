# Runs every test for each pull request and each push to main, and checks the dependencies for security advisories.
name: ci

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests need root and Debian's packages, and create namespaces and containers of their own.
    container:
      image: python:3.11-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
      # The tests install MinIO and Terraform's AWS provider from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
      # The toolchain is cached too, because compiled dependencies are valid only for the compiler that built them.
      - uses: actions/cache@v4
        with:
          key: dependencies-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
          path: |
            ~/.cargo
            ~/.rustup
            ~/.cache/pip
            target/debug/.fingerprint
            target/debug/build
            target/debug/deps
            target/lints/debug
      - name: Run all tests
        run: |
          git config --global --add safe.directory "$PWD"
          .ci/run

  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo deny check advisories
