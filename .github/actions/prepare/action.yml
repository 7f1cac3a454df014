name: Prepare
description: Installs micromamba, and restores the Rust toolchain and the compiled dependencies. `.ci/run` installs the rest.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
    # The toolchain is cached too, because compiled dependencies are valid only for the compiler that built them.
    - uses: actions/cache@v4
      with:
        key: ${{ github.job }}-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
        path: |
          ~/.cargo
          ~/.rustup
          ~/.cache/pip
          target/debug/.fingerprint
          target/debug/build
          target/debug/deps
          target/lints/debug
    - shell: bash
      run: |
        git config --global --add safe.directory "$PWD"
        echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
