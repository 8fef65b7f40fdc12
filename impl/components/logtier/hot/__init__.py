"""The hot tier of the log-authoritative mode: versions of keys in pages, behind a write-ahead log.

From the bottom: `files` (the disk), `wal`, `pool` (pages in memory), `checkpoints`, `pager` (transactions and ARIES;
spec/logtiering/Recovery.tla), `engine` (the multi-version index). All calls block, and belong on one thread.
docs/use/log-tier.md#stored-formats describes the bytes.
"""
