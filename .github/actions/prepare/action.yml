name: Prepare
description: Installs the toolchains, and restores what earlier runs have compiled.
inputs:
  cache:
    description: Name of the job's cache.
    required: true
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v5
      with:
        go-version: "1.26"
        cache: false
    - uses: actions/setup-node@v4
      with:
        node-version: 20
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    # The folder of .ci/run has Cargo's output, and the sources with the times that Cargo compares.
    - uses: actions/cache@v4
      with:
        path: |
          /usr/local/cargo/registry
          ~/.cache/weir/ci
          ~/.cache/weir/rocksdb-*
          ~/.cache/weir/tools
          ~/.cache/weir/e2e
        key: ${{ inputs.cache }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml', 'Makefile', 'e2e/cluster/**') }}
    - shell: bash
      run: |
        git config --global --add safe.directory '*'
        echo CARGO_INCREMENTAL=0 >> "$GITHUB_ENV"
