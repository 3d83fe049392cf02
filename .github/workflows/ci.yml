name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 1"

permissions:
  contents: read

jobs:
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # Tests of compatibility take the released commits from the history.
          fetch-depth: 0
      # The fault tests and the lab need root.
      - run: sudo .ci/run

  long:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part: [simulation, integration, hosts, faults, applications, stories]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: sudo bin/test --part ${{ matrix.part }}
