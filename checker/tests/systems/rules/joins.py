"""Runs whose linearizable history contradicts their traces or run.json, and similar valid runs."""

from typing import Any

from msgspec.structs import replace

from checker.systems.amberio.index import register_of
from checker.systems.amberio.model import ClusterRunFile
from checker.systems.amberio.operations import ListedVersion, ObjectOperation
from checker.systems.amberio.origin import OriginKeys
from checker.tests.systems.amberio.register_histories import PATH, etag_of
from checker.tests.systems.amberio.test_history import delete, get, operation, put
from checker.tests.systems.amberio.test_scans import accept, scan_response
from checker.tests.systems.rules.records import Line, Records


def write(ballot: int, write_id: str, generation: int, outcome: str = "applied", **fields: Any) -> list[Line]:
    """Return the Propose and Acknowledge events of a put."""
    both = {"path": fields.get("path", PATH), "ballot": [ballot, "n1"], "generation": generation, "outcome": outcome}
    usual = {"operation": "put", "condition": "none", "etag": etag_of(write_id), "versions": [0], "size_bytes": 9}
    return [{"event": "Propose", "write_id": write_id} | both | usual | fields, {"event": "Acknowledge"} | both]


def of(request: str, *lines: Line) -> list[Line]:
    return [line | {"request": request} for line in lines]


def read(generation: int) -> Line:
    return {"event": "Read", "path": PATH, "generation": generation}


def page(*items: object, **fields: Any) -> Line:
    return {"event": "List", "prefix": "a/", "after": None, "next_after": None, "items": items} | fields


def listed(**shown: Any) -> ObjectOperation:
    kind = "list_versions" if "versions" in shown else "list"
    return operation("l", 60, 70, kind=kind, path="a/", node="n1", **shown)


def null(etag: str | None, *, is_latest: bool = True, path: str = PATH) -> ListedVersion:
    return ListedVersion(path, 0, is_latest, etag is None, etag)


E1, E2, LAST = etag_of("w1"), etag_of("w2"), "a/z"
W1, T1 = put("w1", 0, 10, 1, node="n1"), write(1, "w1", 1)
W2, T2 = put("w2", 20, 30, 2, node="n1"), write(2, "w2", 2)
V2, TV2 = replace(W2, versioned=True, version=2), write(2, "w2", 2, versioned=True, versions=[0, 2])
WZ, TZ = put("w2", 20, 30, 1, node="n1", path=LAST), write(1, "w2", 1, path=LAST)
ITEM, ITEM_V2, ITEM_Z = (PATH, 1, E1, False, [0]), (PATH, 2, E2, False, [0, 2]), (LAST, 1, E2, False, [0])
LATEST = ListedVersion(PATH, 2, True, False, E2)
LOST, LOST_DELETE = put("u", 0, None, node="n1"), delete("d", 0, None, node="n1")
"""Writes without a response. They make many histories linearizable that the traces contradict."""
READ = get("r", 40, 50, 1, "w1", node="n1")
REFUSED = put("f", 20, 30, node="n1", outcome="failed", status=412, condition="absent")
REFUSAL = write(2, "f", 1, "refused", condition="absent")
BY_S3 = replace(REFUSED, is_id_traced=False)
NOT_FOUND = replace(BY_S3, status=404, condition="exists", request="f")
NO_MATCH = write(1, "f", 0, "refused", condition="exists")
UPLOAD = replace(W1, parts=2, is_id_traced=False)
REPLAY = write(3, "w1", 1, "replayed")
GIVEN_UP = put("w1", 0, 10, node="n1", outcome="failed", status=503)
STORED = accept(1, PATH) | {"write_id": "w1"}
SCANNED = [accept(1, PATH), scan_response(1, [(PATH, 1)])]
NULL_READ = get("r", 40, 50, 2, "w1", node="n1", of_version=0, version=0)
TAG = operation("t", 20, 30, kind="tag", write_id="t", generation=2, node="n1")
FAILED_BY_S3 = replace(GIVEN_UP, is_id_traced=False, size_bytes=9, request="f")
NAMED = replace(W1, is_id_traced=False, request="w")
THROUGH = ClusterRunFile(origin=OriginKeys("", "", {"": "write_back", "a/": "write_through"}))
ARCHIVED = {"event": "Respond", "path": PATH, "generation": 1}
NEWER = accept(2, PATH) | {"deleted": True, "versions": []}
FAILED_READ = operation("r", 20, 30, kind="get", outcome="failed", status=500, node="n1")
FINAL = ClusterRunFile(final_readers=["r"])
EXISTING = replace(put("import-e", 0, 0, 1), outcome="unknown", return_us=None, generation=None)
"""An object from before the run, which nobody has looked up."""
EVICTED = [
    *T1,
    *write(2, "evict-1", 2, operation="delete", etag=None, deleted=True, versions=[]),
    {"event": "Collect", "path": PATH, "was_generation": 2},
]
NULL_REGISTER = register_of(PATH, 0)
RELEASED = [*T1, *write(1, "flush", 1, path=NULL_REGISTER), *write(2, "w2", 2, versioned=True, versions=[2])]
"""A trace after which the null version is in its version register, and no longer in the head."""
BOTH, PAGE_V2 = listed(versions=[LATEST, null(E1, is_latest=False)], request="l"), page((PATH, 2, E2, False, [2]))

RIGHT = {
    "a read of a released null version": Records([W1, V2, NULL_READ], [*RELEASED, read(2)]),
    "a list with a released version": Records(
        [W1, V2, BOTH], RELEASED + of("l", PAGE_V2, read(1) | {"path": NULL_REGISTER})
    ),
    "an evicted register that comes back": Records(
        [W1, replace(READ, generation=3)], [*EVICTED, *write(3, "import-w", 3, etag=E1), read(3)]
    ),
    "an object from before the run that is listed without a register": Records(
        [EXISTING, listed(listed=[(PATH, EXISTING.etag)])], [page((PATH, 0, EXISTING.etag, False, [0]))]
    ),
    "a write-through": Records([NAMED], of("w", *T1, ARCHIVED), run=THROUGH),
    "a failed write by S3 for which the node imported the object": Records(
        [FAILED_BY_S3], of("f", *write(1, "import", 1, condition="generation_is"))
    ),
    "a page of other nodes' scans, without what was deleted since": Records(
        [], [page(cause=["n2.1.2"])], {"n2": [*SCANNED, NEWER]}
    ),
    "a read of the null version beneath a newer one": Records([W1, V2, NULL_READ], [*T1, *TV2, read(2)]),
    "a failed write by S3 beside an unknown one that was applied": Records([FAILED_BY_S3, LOST], T1),
    "lists by S3 that could each have any of many pages": Records(
        [replace(listed(listed=[]), op=number) for number in range(1100)], [page()] * 1100
    ),
    "a final read that succeeds at last": Records([W1, FAILED_READ, replace(READ, op=2)], [*T1, read(1)], run=FINAL),
    "writes and a read": Records([W1, REFUSED, READ], [*T1, *REFUSAL, read(1)]),
    "a replay of what another node proposed": Records([W1], REPLAY, {"n2": T1[:1]}),
    "a failed write that no replica has stored": Records([GIVEN_UP], T1[:1]),
    "a refusal after an attempt that a replica has stored": Records(
        [W1, REFUSED], T1 + REFUSAL, {"n2": [STORED | {"write_id": "f"}]}
    ),
    "a write that lost its first ballot": Records([W1], [T1[0], *write(2, "w1", 1)]),
    "a write under an id that nodes have forgotten": Records(
        [W1, replace(W2, used_id="w1")], T1 + write(2, "w1", 2, etag=E2)
    ),
    "an upload that was already complete": Records([UPLOAD], [read(1)], {"n2": T1}),
    "a refusal by S3": Records([W1, BY_S3], T1 + REFUSAL),
    "a copy by S3 whose source is missing": Records(
        [W1, replace(BY_S3, kind="copy", status=404, source=LAST)], [*T1, read(0) | {"path": LAST}]
    ),
    "an upload that is gone": Records([replace(NOT_FOUND, parts=2)], []),
    "a 404 by S3": Records([NOT_FOUND], of("f", read(0), *NO_MATCH)),
    "a refusal by S3 after a read": Records([W1, BY_S3], [*T1, read(1)]),
    "a list of versions": Records(
        [W1, V2, listed(versions=[LATEST, null(E1, is_latest=False)])], [*T1, *TV2, page(ITEM_V2)]
    ),
    "a list without what only one of two pages has": Records(
        [W1, LOST_DELETE, listed(listed=[])], [*T1, page(ITEM), page()]
    ),
}

WRONG = {
    "an evicted register that comes back with an older object": Records(
        [EXISTING, LOST, W1, get("r", 40, 50, 3, "import-e", node="n1")], [*EVICTED, *write(3, "import-e", 3), read(3)]
    ),
    "a write that nobody sent, after an eviction": Records([W1], [*EVICTED, *write(3, "w2", 3)]),
    "an evicted register that a condition misses": Records(
        [W1, LOST_DELETE, replace(W2, generation=3, condition="absent")],
        [*EVICTED, *write(3, "w2", 3, condition="absent")],
    ),
    "an import where nothing was evicted": Records([W1], [*T1, *write(2, "import-w", 2)]),
    "an object from before the run that a condition misses": Records(
        [EXISTING, replace(W1, condition="absent")], write(1, "w1", 1, condition="absent")
    ),
    "an object from before the run that is not found": Records(
        [EXISTING, operation("r", 20, 30, kind="get", generation=0, status=404, node="n1")], [read(0)]
    ),
    "an entry without a register that the path never had": Records(
        [W1, LOST, listed(listed=[(PATH, "other")])], [*T1, page((PATH, 0, "other", False, [0]))]
    ),
    # writes
    "a write that was never acknowledged": Records([W1], T1[:1]),
    "a write that its node only read": Records([W1], [read(1)], {"n2": T1}),
    "a refusal that is in no trace": Records([W1, REFUSED], T1),
    "a success that was a refusal": Records([W1], write(1, "w1", 1, "refused")),
    "a refusal that was a replay": Records([W1, REFUSED], T1 + write(2, "f", 1, "replayed", condition="absent")),
    "a conflict that was no refusal": Records(
        [W1, replace(REFUSED, status=409)], T1 + write(2, "f", 1, "unchanged", condition="absent")
    ),
    "a refusal at another generation": Records([W1, replace(REFUSED, generation=7)], T1 + REFUSAL),
    "a refusal by S3 that is in no trace": Records([W1, BY_S3], T1),
    "a 404 by S3 that is in no trace": Records([NOT_FOUND], []),
    "a 404 by S3 without its acknowledgement": Records([NOT_FOUND], of("f", read(0), NO_MATCH[0])),
    "a 404 to an upload without its acknowledgement": Records([replace(NOT_FOUND, parts=2)], of("f", NO_MATCH[0])),
    "a 412 by S3 without its acknowledgement": Records(
        [W1, replace(BY_S3, request="f")], T1 + of("f", read(1), REFUSAL[0])
    ),
    "a 412 to an upload that is in no trace": Records([W1, replace(BY_S3, parts=2)], T1),
    "a write whose etag is null in the trace": Records([W1], [each | {"etag": None} for each in T1]),
    "a refusal by S3 from before it was sent": Records([W1, BY_S3], REFUSAL + T1),
    **{
        f"a write that was proposed with another {name}": Records(
            [replace(W1, condition_etag="e", condition_generation=0)],
            [T1[0] | {"size_bytes": 0, "condition_etag": "e", name: value}, T1[1]],
        )
        for name, value in {
            "operation": "mark",
            "condition": "absent",
            "condition_etag": "0",
            "condition_generation": 7,
            "version": 7,
            "versioned": True,
            "etag": "0",
        }.items()
    },
    "a write by S3 of another size": Records([replace(W1, size_bytes=8, is_id_traced=False)], T1),
    "a delete that made another generation": Records(
        [W1, delete("d", 20, 30, 2, node="n1")], T1 + write(2, "d", 3, operation="delete", size_bytes=0)
    ),
    "a replay with another etag": Records([replace(W1, etag="0")], [T1[0], *REPLAY]),
    "a replay with the generation that it found": Records(
        [LOST, replace(W1, generation=2)], [T1[0], *write(2, "u", 2, etag=E1), *write(3, "w1", 2, "replayed")]
    ),
    "a replay of a generation that was not made yet": Records(
        [LOST, replace(W1, generation=2)], [write(1, "w1", 2)[0], *REPLAY]
    ),
    "a late retry that took effect again": Records([W1, replace(W2, used_id="w1", etag=E1)], T1 + write(2, "w1", 2)),
    "a write that took effect at two nodes": Records([W1], T1, {"n2": write(2, "w1", 2)}),
    "a write without a response that took effect twice": Records([LOST], write(1, "u", 1) + write(2, "u", 2)),
    "a failed write that took effect": Records([GIVEN_UP], T1),
    "a failed write that a replica has stored": Records([GIVEN_UP], T1[:1], {"n2": [STORED]}),
    "a failed write that its node has claimed": Records([GIVEN_UP], [T1[0] | {"event": "Claim"}]),
    "a write that no client sent": Records([W1], T1 + T2),
    "an attempt of a size that no client sent": Records([replace(LOST, size_bytes=8)], write(1, "u", 1)[:1]),
    "writes acknowledged in the wrong order": Records([W1, W2], T2 + T1),
    "an upload that nobody completed": Records([UPLOAD], [read(1)]),
    "an upload that was not complete when it was read": Records([UPLOAD], [read(0)], {"n2": T1}),
    "an upload of another size, and a read": Records([replace(UPLOAD, size_bytes=8)], [*T1, read(1)]),
    "an upload that its node read only before it was sent": Records(
        [W1, replace(W2, parts=2, is_id_traced=False)], [read(2), *T1], {"n2": T2}
    ),
    "a tag that was a put": Records([W1, TAG], T1 + write(2, "t", 2)),
    "a tag of another version": Records([W1, replace(TAG, of_version=7)], T1 + write(2, "t", 2, operation="amend")),
    # requests
    "a failed write by S3 that took effect": Records([FAILED_BY_S3, LOST], of("f", *T1)),
    "a failed delete by S3 that took effect": Records(
        [W1, replace(FAILED_BY_S3, kind="delete", client="d", write_id="d")],
        T1 + of("f", *write(2, "d", 2, operation="delete")),
    ),
    "a failed write by S3 that a replica has stored": Records([FAILED_BY_S3], of("f", T1[0]), {"n2": [STORED]}),
    "a write by S3 that took effect twice": Records([NAMED], of("w", *T1, *T2)),
    "a write that was acknowledged to another request": Records([NAMED], T1),
    "a read of another request": Records([W1, replace(READ, request="r")], [*T1, read(1)]),
    "a list with the page of another request": Records([listed(listed=[], request="l")], [page()]),
    "a request that no client sent": Records([W1], T1 + of("r", read(1))),
    "a request at a node that it was not sent to": Records([NAMED], of("w", *T1), {"n2": of("w", read(1))}),
    "a write-through that did not wait": Records([NAMED], of("w", *T1), run=THROUGH),
    "a write-through that waited for an older generation": Records(
        [NAMED], of("w", *T1, ARCHIVED | {"generation": 0}), run=THROUGH
    ),
    # released versions
    "a released version that is listed without being read": Records([W1, V2, BOTH], RELEASED + of("l", PAGE_V2)),
    "a released null version that is not found": Records(
        [W1, V2, get("r", 40, 50, 2, node="n1", of_version=0)], [*RELEASED, read(2)]
    ),
    "a null version in neither head nor register": Records([W1, V2, NULL_READ], [*T1, *RELEASED[-2:], read(2)]),
    "a deleted null version that is read from its register": Records(
        [W1, V2, LOST_DELETE, replace(NULL_READ, generation=3)],
        [*RELEASED, *write(3, "d", 3, operation="delete", etag=E2, versions=[2]), read(3)],
    ),
    # reads
    "a null version that is not found": Records(
        [W1, V2, get("r", 40, 50, 2, node="n1", of_version=0)], [*T1, *TV2, read(2)]
    ),
    "a null version that has been replaced": Records([W1, W2, NULL_READ], [*T1, *T2, read(2)]),
    "a null version with other bytes": Records([W1, V2, replace(NULL_READ, sha256="0")], [*T1, *TV2, read(2)]),
    "a read that is in no trace": Records([W1, READ], T1),
    "a read from before it was sent": Records([W1, READ], [read(1), *T1]),
    "a read of a version at another generation": Records(
        [W1, V2, get("r", 40, 50, 2, "w2", node="n1", version=2)], [*T1, *TV2, read(1)]
    ),
    "two reads of one event, one of which found nothing": Records(
        [W1, READ, get("q", 0, 50, 0, node="n1")], [*T1, read(1)]
    ),
    "a read of another write than the one that took effect": Records(
        [LOST, put("w1", 0, None), READ], [*write(1, "u", 1), read(1)]
    ),
    "a read of a deletion where a put took effect": Records(
        [W1, LOST, LOST_DELETE, get("r", 40, 50, 2, node="n1")], [*T1, *write(2, "u", 2), read(2)]
    ),
    # lists
    "a page with a head that nobody proposed": Records([W1], [*T1, page((PATH, 1, "0", False, [0]))]),
    "a list that is not its page": Records([W1, listed(paths=[(PATH, 1)])], [*T1, page()]),
    "an empty list without a page": Records([listed(listed=[])]),
    "paths out of order": Records([W1, WZ, listed(listed=[(LAST, E2), (PATH, E1)])], [*T1, *TZ, page(ITEM, ITEM_Z)]),
    "versions out of order": Records(
        [W1, WZ, listed(versions=[null(E2, path=LAST), null(E1)])], [*T1, *TZ, page(ITEM, ITEM_Z)]
    ),
    "an object that is on no page": Records([W1, listed(listed=[(PATH, E1)])], [*T1, page()]),
    "the latest version listed as an older one": Records(
        [W1, listed(versions=[null(E1, is_latest=False)])], [*T1, page(ITEM)]
    ),
    "the null version listed as it was before": Records(
        [W1, W2, listed(versions=[null(E1)])], [*T1, *T2, page((PATH, 2, E2, False, [0]))]
    ),
    "an older null version listed as a delete marker": Records(
        [W1, V2, listed(versions=[LATEST, null(None, is_latest=False)])], [*T1, *TV2, page(ITEM_V2)]
    ),
    "a list without the null version": Records([W1, V2, listed(versions=[LATEST])], [*T1, *TV2, page(ITEM_V2)]),
    "a list without an object of its page": Records([W1, LOST_DELETE, listed(listed=[])], [*T1, page(ITEM)]),
    "two lists by S3 of one page": Records([listed(listed=[]), replace(listed(listed=[]), client="m")], [page()]),
    "a version that is listed twice": Records(
        [replace(W1, versioned=True, version=1), listed(versions=[ListedVersion(PATH, 1, True, False, E1)] * 2)],
        [*write(1, "w1", 1, versioned=True, versions=[1]), page((PATH, 1, E1, False, [1]))],
    ),
    "a version that is listed twice beside the null version": Records(
        [W1, V2, listed(versions=[LATEST, LATEST, null(E1, is_latest=False)])], [*T1, *TV2, page(ITEM_V2)]
    ),
    # scans
    "a scan without what was accepted": Records([], [accept(1, PATH), scan_response(1, [])]),
    "a scan with another head": Records([], [accept(1, PATH), scan_response(1, [(PATH, 2)])]),
    "a scan with another count": Records([], [accept(1, PATH), scan_response(1, [(PATH, 1)], count=2)]),
    "a scan before the node had caught up": Records([], [scan_response(0, []), {"event": "Back", "commit": 1}]),
    "a page without what its scans had": Records([], [*SCANNED, page(cause=["n1.1.2"])]),
    "a page of other nodes' scans, without what was written after a deletion": Records(
        [], [page(cause=["n2.1.4"])], {"n2": [accept(1, PATH), NEWER, accept(3, PATH), scan_response(3, [(PATH, 3)])]}
    ),
    "a page without what its node's own scan had": Records([], [*SCANNED, NEWER, page(cause=["n1.1.2"])]),
    "a page without what other nodes' scans had": Records([], [page(cause=["n2.1.2"])], {"n2": SCANNED}),
    "a page of too few nodes": Records(
        [],
        [scan_response(0, []), page(cause=["n1.1.1"]), read(0) | {"replicas": ["n1", "n2", "n3"], "write_quorum": 2}],
    ),
    # run.json
    "another write quorum than was configured": Records(
        [],
        [read(0) | {"replicas": ["n1"], "write_quorum": 1}],
        run=ClusterRunFile(replication={"factor": 3, "min_write_replicas": 2}),
    ),
    "a final read that never succeeds": Records([W1, FAILED_READ], T1, run=FINAL),
    "final reads that are missing": Records([W1], T1, run=FINAL),
    "fewer operations than were counted": Records([W1], T1, run=ClusterRunFile(operations={"total": 2})),
    "a client's last line missing": Records([W1], T1, run=ClusterRunFile(clients={"w1": 2})),
    "a stopped node without a trace": Records([W1], T1, run=ClusterRunFile(stopped=["n2"])),
    "a stopped node without its Stop": Records([W1], T1, run=ClusterRunFile(stopped=["n1"])),
}
