# What gates a merge. Require the jobs `gate`, `search` and `test` for the main branch.
name: gate

on:
  pull_request:
  push: {branches: [main]}

permissions: {contents: read}

jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0} # a test starts nodes of an earlier commit
      - uses: actions/setup-python@v5
        with: {python-version: "3.11"}
      - uses: mamba-org/setup-micromamba@v2
      # Tests install Debian packages and mount disks, which needs root. sudo would replace PATH.
      - run: sudo env "PATH=$PATH" REPORTS=reports .ci/run
      - if: always()
        uses: actions/upload-artifact@v4
        with: {name: gate, path: reports, if-no-files-found: ignore}

  search:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0} # the search compares with the base revision
      - uses: actions/setup-python@v5
        with: {python-version: "3.11"}
      - uses: actions/cache/restore@v4 # the coverage of the last nightly search
        with: {path: build/cache/search, key: search-, restore-keys: search-}
      - run: sudo ci/debian-packages fusermount3=fuse3 # for the target `crash`
      - run: AMBERIO_CACHE_DIR=build/cache make search SINCE="origin/$GITHUB_BASE_REF"
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: found, path: integration/simulation/found}

  test:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix: {python: ["3.11", "3.14"]}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with: {python-version: "${{ matrix.python }}"}
      - run: make test PYTHON=python${{ matrix.python }}
