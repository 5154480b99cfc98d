# Runs the gate on every change. For a version tag it also builds the release artifacts and attaches them to the run;
# it publishes nothing.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  # The nightly workflow runs more tests on the same machine.
  workflow_call:
    inputs:
      command:
        type: string
        required: true

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      # xtask installs Debian packages. The tests create namespaces, mounts and control groups.
      image: rust:1.100.1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # `cargo xtask released` and the Debian package's test take an earlier release from the history.
          fetch-depth: 0
      - name: Let the container's user read the checkout with git
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: 25
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install Python and Maven, because Debian's are too old
        run: |
          micromamba create --yes --quiet -c conda-forge --prefix /opt/python python=3.15 pip
          curl -fsS https://archive.apache.org/dist/maven/maven-3/3.10.3/binaries/apache-maven-3.10.3-bin.tar.gz | tar -xz -C /opt
          printf '%s\n' /opt/python/bin /opt/apache-maven-3.10.3/bin >>"$GITHUB_PATH"
      - run: ${{ inputs.command || '.ci/run' }}
      - if: github.ref_type == 'tag'
        name: Check that the tag names the version
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid --package tenure-cli | sed 's/.*[#@]//')"
      - if: github.ref_type == 'tag'
        run: cargo xtask dist
      - if: github.ref_type == 'tag'
        uses: actions/upload-artifact@v4
        with:
          name: tenure-${{ github.ref_name }}
          path: target/packages
          if-no-files-found: error
