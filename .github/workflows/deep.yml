# Every night: a search with fresh seeds, all tests in shards, and the README as an ordinary user.
name: deep

on:
  schedule: [{cron: "17 2 * * *"}]
  workflow_dispatch:

permissions: {contents: read}

jobs:
  search:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with: {python-version: "3.11"}
      - run: sudo ci/debian-packages fusermount3=fuse3 # for the target `crash`
      - run: sudo env "PATH=$PATH" AMBERIO_CACHE_DIR=build/cache make search MINUTES=120 JOBS="$(nproc)"
      - if: always() # the search of a pull request aims with this coverage
        uses: actions/cache/save@v4
        with: {path: build/cache/search, key: "search-${{ github.run_id }}"}
      - if: failure() || cancelled()
        uses: actions/upload-artifact@v4
        with: {name: found, path: integration/simulation/found}

  deep:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix: {shard: [1, 2, 3, 4, 5, 6, 7, 8]}
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0} # a test starts nodes of an earlier commit
      - uses: actions/setup-python@v5
        with: {python-version: "3.11"}
      - uses: mamba-org/setup-micromamba@v2
      - run: >-
          sudo env "PATH=$PATH"
          make test-deep SHARD=${{ matrix.shard }}/${{ strategy.job-total }} REPORTS=reports
      - if: always()
        uses: actions/upload-artifact@v4
        with: {name: "deep-${{ matrix.shard }}", path: reports, if-no-files-found: ignore}

  newcomer:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with: {python-version: "3.11"}
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo env "PATH=$PATH" make test-newcomer
