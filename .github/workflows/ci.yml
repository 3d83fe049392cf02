name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # Tests of compatibility take the released commits from the history.
          fetch-depth: 0
      # The fault tests and the lab need root.
      - run: sudo .ci/run
