"""Which promises each application relies on. It is our reading of their documentation, not their endorsement."""

from typing import Final

_IMMUTABLE_FILES: Final = ("read-after-write", "whole-bodies", "exact-ranges", "atomic-uploads", "broken-connections")
_LISTS: Final = ("list-after-write", "paged-lists")
"""Not sorted-lists: a store may break it only between directories, which the names of a log never show."""
_CREATE: Final = ("one-creator", "slow-bodies", "refused-without-effect")
_SWAP: Final = (
    "one-successor",
    "justified-refusals",
    "one-etag",
    "monotonic-reads",
    "linearizable-reads",
    "linearizable-conditions",
)

PROFILES: Final = {
    # Manifests and the log are numbered files, created with If-None-Match to fence other writers, and found by lists.
    # The garbage collector advances its boundary files with If-Match (its RFC 26).
    "slatedb": (*_IMMUTABLE_FILES, *_LISTS, *_CREATE, "one-successor", "justified-refusals"),
    # The catalog makes commits atomic. Files are written once, and found through manifests.
    "iceberg": _IMMUTABLE_FILES,
    # A commit creates the next file of _delta_log if it is absent; readers list the log.
    "delta": (*_IMMUTABLE_FILES, *_LISTS, *_CREATE),
    # A commit swaps the branch's reference with If-Match.
    "icechunk": (*_IMMUTABLE_FILES, *_LISTS, *_CREATE, *_SWAP),
    # Its "Blob Store Requirements for S3-Compatible Backends", with registers by conditional writes ("Path A").
    "elasticsearch": (
        *(*_IMMUTABLE_FILES, *_LISTS, *_CREATE, *_SWAP, "one-completion", "conditional-reads", "read-after-delete"),
        *("list-after-delete", "bulk-deletes", "whole-copies", "part-copies", "aborted-uploads"),
    ),
    # Blocks are immutable, found by lists, and deleted by one compactor.
    "thanos": (*_IMMUTABLE_FILES, *_LISTS, "read-after-delete", "list-after-delete"),
}
DURABILITY: Final = "durable-writes"
"""Every application needs it, but only a run with faults can observe it. So it counts only when it is broken."""
