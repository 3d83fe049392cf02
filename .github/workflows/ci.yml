name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # Tests of compatibility take the released commits from the history.
          fetch-depth: 0
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v4
        with:
          node-version-file: .node-version
      # The fault tests and the lab need root.
      - run: sudo env "PATH=$PATH" .ci/run

  long:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part: [simulation, integration, hosts, faults, applications, stories]
        postgres: ["17", "18"]
        exclude:
          - { part: simulation, postgres: "18" }
        # The newer PostgreSQL also gets the newer Docker, and the other file system.
        include:
          - { postgres: "18", more: LAB_DOCKER_SUITE=forky PGHA_TEST_FILE_SYSTEM=xfs }
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v4
        with:
          node-version-file: .node-version
      - name: Install MinIO
        if: matrix.part == 'integration'
        run: |
          "$CONDA/bin/conda" create -qy -p "$RUNNER_TEMP/minio" --override-channels -c conda-forge minio-server
          sudo ln -s "$RUNNER_TEMP/minio/bin/minio" /usr/local/bin/
      - name: Test
        # This leaves time to upload the log.
        timeout-minutes: 345
        # An explicit shell has `pipefail`.
        shell: bash
        run: >
          sudo env "PATH=$PATH" PGHA_TEST_POSTGRES_VERSION=${{ matrix.postgres }}
          PYTEST_ADDOPTS=-v ${{ matrix.more }}
          bin/test --part ${{ matrix.part }} 2>&1 | tee "$RUNNER_TEMP/test.log"
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: ${{ matrix.part }}-${{ matrix.postgres }}
          path: ${{ runner.temp }}/test.log
