name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: swift:6.3-bookworm
      # The full-disk test mounts a loop device. The programs under test still run unprivileged.
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run

  macos:
    runs-on: macos-26
    timeout-minutes: 60
    # raftlog has never been built on macOS. Make this job required once it has passed.
    continue-on-error: true
    steps:
      - uses: actions/checkout@v5
      - uses: maxim-lobanov/setup-xcode@v1
        with:
          xcode-version: latest-stable
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: Tests/setup.sh build
      - run: swift build
      - run: Docs/Examples/demo.sh --input LICENSE
      - run: Tests/run.sh
