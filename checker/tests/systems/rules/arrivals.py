"""Runs whose origin received or answered something other than their traces say."""

import msgspec
from msgspec.structs import replace

from checker.systems.amberio.claims import LoggedResponse
from checker.systems.amberio.model import ClusterRunFile
from checker.systems.amberio.origin import Arrival, OriginEvent
from checker.tests.systems.amberio.test_origin import ALL, FIRST, KEYS, SECOND, THIRD, delete, invalidation, put
from checker.tests.systems.rules.records import Records


def arrived(arrivals: list[Arrival], *events: OriginEvent) -> Records:
    return Records([], msgspec.to_builtins([*ALL, *events]), run=ClusterRunFile(origin=KEYS), arrivals=arrivals)


def looked_up(path: str, etag: str | None) -> Records:
    """Return a run with this result of a lookup. The origin has answered only that run/k has the ETag e1."""
    ask = {"node": "n1", "event": "Ask", "lookup": "x", "subject": path, "source": "origin", "etag": etag}
    return Records([], [ask], responses=[LoggedResponse("n1", "x", "cluster/run/k", "e1")])


def imported(*found: int, was_forgotten: bool = False) -> Records:
    """Return a run that imports a path which had no register, after proposals that have found these generations."""
    proposals = [{"event": "Propose", "path": "run/k", "was_generation": each} for each in found]
    event = {"event": "Import", "subject": "run/k", "was_forgotten": was_forgotten}
    return Records([], [*proposals, event], responses=[LoggedResponse("n1", "x", "cluster/run/k", "e1")])


def saved(etags: str, *chunks: str, **of_read: object) -> Records:
    """Return a run that reads the manifest, and calls these chunks uploaded.

    The manifest has had each letter of `etags` in turn. The origin has the chunk "stored", and lacks the chunk "lost".
    """
    at_origin = {"id": "x", "key": "manifest", "etag": etags[-1], "condition": None}
    read = {"event": "ReadManifest", "checkpoint": "c", "at_origin": at_origin, **of_read}
    upload = {"event": "UploadSection", "checkpoint": "c", "prefix": "c-", "uploaded": [[1, each] for each in chunks]}
    found = [*(("manifest", etag) for etag in etags), ("c-1-stored0", "e1"), ("c-1-lost0", None)]
    return Records([], [read, upload], responses=[LoggedResponse("n1", "x", key, etag) for key, etag in found])


ONE, TWO, FOUR = put(FIRST, "e1"), put(SECOND, "e2"), put(THIRD, "e4")
SHIPPED = OriginEvent(node="n1", incarnation=1, seq=9, event="Shipped", path="run/k", cause=(FIRST.id,))
STAGE = OriginEvent(node="n1", incarnation=1, seq=8, event="Stage", path="run/k", generation=1)

THEIRS = Arrival(ONE.key, None, "e1", is_foreign=True)

WRONG = {
    "an import that denies the floor which it has found": imported(0, 2),
    "an import without a proposal": imported(),
    "a chunk that never arrived": saved("a", "lost"),
    "a rewind that never happened": saved("abb", is_rewound=True),
    "a rewind without a response": saved("aba", is_rewound=True, at_origin=None),
    "a lookup that denies the origin's object": looked_up("run/k", None),
    "a lookup that invents an object": looked_up("run/other", "e1"),
    "a second shipment that is called the first": arrived(
        [ONE, TWO], replace(STAGE, event="Confirm", generation=2, by="ship", is_finalized=True)
    ),
    "an eviction that denies that its bytes have returned": arrived(
        [ONE, TWO, put(THIRD, "e1")], replace(STAGE, event="Evict", generation=4)
    ),
    "an upload that no Ship completed": arrived([put(FIRST, "e1", ship=STAGE.id)], STAGE),
    "a write over the object of another writer": arrived([THEIRS, TWO]),
    "a write that arrived without its condition": arrived([put(FIRST, "e1", condition="none")]),
    "a write that no node shipped": arrived([put(FIRST, "e1", ship="n2.1.7")]),
    "a write that names no Ship": arrived([put(FIRST, "e1", ship="")]),
    "a write that arrived with another generation": arrived([put(FIRST, "e1", generation=5)]),
    "a shipment that never arrived": arrived([], SHIPPED),
    "a late deletion that removed a newer object": arrived([ONE, TWO, FOUR, delete("e2")]),
    "an invalidation without a late write": arrived([ONE, TWO, FOUR], invalidation(2)),
    "an invalidation of what never arrived": arrived([ONE, TWO, delete("e2"), ONE], invalidation(4)),
}
