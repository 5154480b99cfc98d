# The searches that take too long for the gate, or whose result changes without a commit.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    uses: ./.github/workflows/ci.yml
    with:
      command: TENURE_FAULT_ROUNDS=5 cargo xtask test --full
  search:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: fresh seeds
            run: cargo xtask sim --from "$((GITHUB_RUN_NUMBER * 1000000))" --minutes 60 --threads "$(nproc)"
          - name: planted bugs
            run: cargo xtask sim --mutants
          - name: deep exploration
            run: cargo xtask explore
          - name: fuzzing
            run: cargo xtask fuzz
          - name: advisories
            run: cargo install --locked cargo-deny@0.19.0 && cargo deny check advisories
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the compiler that rust-toolchain.toml names
        run: rustup toolchain install
      - run: ${{ matrix.run }}
