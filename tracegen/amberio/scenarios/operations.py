"""The operations that clients can perform: the kinds in a scenario's mix, and explicit lists of operations.

A scenario either draws its load from weights (`[workload]` with a mix) or lists each operation (`[[operations]]`) with
its client, node and time. Failing runs are shrunk to such a list, and a person can write one to reproduce a certain
sequence.
"""

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from tracegen.core.reading import TableReader

NATIVE: Final = (
    "put",
    "get",
    "delete",
    "list",
    "put_if_absent",
    "put_if_match",
    "delete_if_match",
    "put_replay",
    "get_if_match",
    "get_if_none_match",
    "get_range",
    "put_if_exists",
    "put_if_none_match",
    "put_if_generation",
    "delete_if_absent",
    "delete_if_exists",
    "delete_if_none_match",
    "delete_if_generation",
    "put_replay_late",
)
S3: Final = (
    "put",
    "get",
    "delete",
    "list",
    "put_if_absent",
    "put_if_match",
    "put_if_exists",
    "put_replay",
    "delete_if_match",
    "delete_if_exists",
    "get_if_match",
    "get_if_none_match",
    "get_range",
    "get_version",
    "delete_version",
    "tag",
    "copy",
    "copy_if_absent",
    "multipart",
    "multipart_if_absent",
    "multipart_if_match",
    "list_versions",
    "put_replay_late",
    "tag_version",
    "copy_version",
    "copy_if_match",
    "copy_if_exists",
    "multipart_if_exists",
    "multipart_copy",
)
KINDS_OF: Final = {"native": NATIVE, "s3": S3}
"""The kinds of operations in each API."""
KINDS: Final = tuple(dict.fromkeys((*NATIVE, *S3)))
CONDITION_OF: Final = {
    "absent": "absent",
    "exists": "exists",
    "match": "etag_is",
    "none_match": "etag_is_not",
    "generation": "generation_is",
}
"""A mapping from the suffix after `_if_` in an operation's kind to its precondition (`exchange.Condition`)."""
REPLAYS: Final = ("put_replay", "put_replay_late")
"""The kinds that resend a finished put: while nodes certainly remember its write id, or when they may not."""
UPLOADS: Final = tuple(kind for kind in KINDS if kind.startswith("multipart"))
WITH_BODY: Final = tuple(
    kind for kind in KINDS if kind.startswith(("put", "multipart")) and kind not in (*REPLAYS, "multipart_copy")
)
WRITES: Final = tuple(kind for kind in KINDS if not kind.startswith(("get", "list")))
LISTS: Final = ("list", "list_versions")
COPIES: Final = tuple(kind for kind in KINDS if kind.startswith("copy") or kind == "multipart_copy")
"""The kinds of operation that have a source key. `multipart_copy` is an upload whose parts are copied from it."""
OF_VERSIONS: Final = tuple(kind for kind in KINDS if kind.endswith("_version"))
PARTS_MAX: Final = 8
SIZE_BYTES_MAX: Final = 64 * 1024 * 1024
LISTED_MAX: Final = 100_000
RETRIES_MAX: Final = 10
UNUSED_KEY: Final = "k000"
_CLIENT: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}")
_MAKER: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}/[0-9]{1,9}")
_KEY: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_./-]{0,199}")
_KEY_MEANS: Final = "letters, digits and any of _ . / -"


@dataclass(frozen=True)
class Listed:
    """A client operation that a scenario lists explicitly.

    `client` sends the operation to `node` at `at_s` after the start of the load, or later if the client is still busy.
    An if_match condition uses the last ETag that any client has seen for the key. A `multipart_copy` copies only an
    object that still has the last ETag seen, so that its bytes are known. If no ETag was seen, the client reads the
    key.

    Attributes:
        kind: One of `KINDS`.
        key: The object's key. In a listing, this is the prefix of the wanted paths, or "" for all.
        op: The operation's number among those of its client, which determines its write id and its bytes.
        then: The nodes to which a write is resent, in order, while its outcome is unknown.
        again: The number of the earlier put that a kind in `REPLAYS` resends.
        span: The first and last byte that get_range requests. (-5, -1) means the last five bytes.
        page: The number of paths in each page of a listing.
        made_by: The version to act on or to copy, as the client and number of the operation that created it, such as
            "c/1". "" means the null version, which is also used while no client knows the created version.
        source: The key that a copy reads.
        parts: The number of parts of a multipart upload.
        hold_s: The delay between the last part of a multipart upload and its completion.
        like: The client and number of another operation whose bytes are sent, up to `size_bytes`, or "".
    """

    at_s: float
    client: str
    node: str
    kind: str
    key: str = ""
    op: int = 1
    size_bytes: int = 0
    then: tuple[str, ...] = ()
    again: int = 0
    span: tuple[int, int] = (0, 0)
    page: int = 1000
    made_by: str = ""
    source: str = ""
    parts: int = 1
    hold_s: float = 0.0
    like: str = ""


# fields that apply only to some kinds; the others refuse them, as they would have no effect
_ONLY_FOR: Final = {
    "size_bytes": WITH_BODY,
    "then": WRITES,
    "again": REPLAYS,
    "span": ("get_range",),
    "page": LISTS,
    "made_by": OF_VERSIONS,
    "source": COPIES,
    "parts": UPLOADS,
    "hold_s": UPLOADS,
    "like": WITH_BODY,
}


def read_all(
    readers: Sequence[TableReader], nodes: Sequence[str], duration_s: float, kinds: Sequence[str]
) -> tuple[Listed, ...]:
    """Parse the `[[operations]]` tables of a scenario, in the order of the file.

    Each operation must use one of `nodes` and one of `kinds`, and start within `duration_s`. Errors are recorded in the
    readers instead of being raised.
    """
    last: Counter[str] = Counter()
    puts: set[tuple[str, int]] = set()
    listed = []
    for reader in readers[:LISTED_MAX]:
        operation = _read(reader, nodes, duration_s, kinds, last)
        if operation.kind in REPLAYS and (operation.client, operation.again) not in puts:
            reader.error("again", f"is {operation.again}", f"no put before it is {operation.client}'s of that number")
        if operation.kind in WITH_BODY:
            puts.add((operation.client, operation.op))
        last[operation.client] = operation.op
        listed.append(operation)
    for reader in readers[LISTED_MAX:]:
        reader.error("kind", "is too much", f"list at most {LISTED_MAX} operations")
        break
    return tuple(listed)


def _read(
    reader: TableReader, nodes: Sequence[str], duration_s: float, kinds: Sequence[str], last: Counter[str]
) -> Listed:
    kind = reader.choice("kind", None, kinds)
    for key, able in _ONLY_FOR.items():
        if reader.has(key) and kind not in able:
            reader.error(key, f"does nothing for {kind}", f"leave it out; it is for {', '.join(able)}")
    client = reader.matching("client", _CLIENT, "a name of letters and digits")
    op = reader.integer("op", last[client] + 1, 1, 10**9)
    if op <= last[client]:
        reader.error("op", f"is {op}", f"{client} is at {last[client]} already: a client's numbers must increase")
    operation = Listed(
        at_s=reader.number("at_s", 0.0, 0.0, duration_s),
        client=client,
        node=reader.choice("node", None, nodes),
        kind=kind,
        key="" if kind in LISTS and not reader.has("key") else reader.matching("key", _KEY, _KEY_MEANS),
        op=op,
        size_bytes=reader.integer("size_bytes", 0, 0, SIZE_BYTES_MAX),
        then=tuple(reader.choices("then", nodes, RETRIES_MAX)),
        again=reader.integer("again", 0, 0, 10**9),
        span=reader.pair("span", (0, 0), -SIZE_BYTES_MAX, SIZE_BYTES_MAX),
        page=reader.integer("page", 1000, 1, 1000),
        made_by=reader.matching("made_by", _MAKER, "client and number, as c/1") if reader.has("made_by") else "",
        source=reader.matching("source", _KEY, _KEY_MEANS) if kind in COPIES else "",
        parts=reader.integer("parts", 1, 1, PARTS_MAX),
        hold_s=reader.number("hold_s", 0.0, 0.0, duration_s),
        like=reader.matching("like", _MAKER, "client and number, as c/1") if reader.has("like") else "",
    )
    if operation.span[0] < 0 and operation.span[1] != -1:
        reader.error(
            "span", f"is {list(operation.span)}", "a range that is counted from the end ends there, as [-5, -1]"
        )
    reader.finish()
    return operation


def keys(operations: Sequence[Listed]) -> tuple[str, ...]:
    """Return the distinct keys of the operations, the most used first, or only `UNUSED_KEY` if none has a key."""
    used = Counter(operation.key for operation in operations if operation.key)
    return tuple(key for key, _ in used.most_common()) or (UNUSED_KEY,)
