name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        include:
          # A change runs the slice of its commit. Nightly runs and releases run everything.
          - python: "3.14"
            command: .ci/run ${{ (github.event_name == 'schedule' || github.ref_type == 'tag') && 'all' || '' }}
          - {python: "3.15", command: make test}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0  # the rolling upgrade test starts from the latest release's commit
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
          cache: pip
          cache-dependency-path: requirements.lock
      - uses: actions/setup-node@v6
        with:
          node-version: "26"
      - name: Install micromamba, for MongoDB and its tools
        run: |
          "$CONDA/bin/conda" create --yes --quiet --prefix "$RUNNER_TEMP/mamba" \
            --override-channels --channel conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
      - name: Check out the driver specifications
        run: |
          git clone --quiet --filter=blob:none https://github.com/mongodb/specifications "$RUNNER_TEMP/specifications"
          git -C "$RUNNER_TEMP/specifications" checkout --quiet 92b3c0b9
      - run: ${{ matrix.command }}
        env:
          PYTHON: python${{ matrix.python }}
          PSDB_SPEC_TESTS: ${{ runner.temp }}/specifications/source
          PSDB_EXPLORER_SHARE: ${{ github.event_name == 'schedule' && github.run_number || 0 }}

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    continue-on-error: true  # until the job has passed once
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make dist install PYTHON=python3.14
      - run: .venv/bin/python -m pytest -q --short tests/e2e/shell tests/e2e/testing
      - run: make quick

  windows:
    runs-on: windows-2025
    timeout-minutes: 30
    continue-on-error: true  # until the job has passed once
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: python -m pip install . pytest trustme
      - run: python -m pytest -q tests/windows

  # These depend on the day's package index, so they must not block a change or a release.
  dependencies:
    name: ${{ matrix.name }}
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: wheels, command: make platforms && git diff --exit-code}
          - {name: newest dependencies, command: make lock ARGS=--upgrade && make test}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make install PYTHON=python3.14
      - run: ${{ matrix.command }}
