"""Invalid histories that each break as few rules as possible. They name no node, so no trace is consulted."""

from msgspec.structs import replace

from checker import history as consistency
from checker.systems.amberio.operations import ObjectOperation
from checker.tests.systems.amberio import test_history as plain
from checker.tests.systems.amberio import test_versions as versions
from checker.tests.systems.amberio.register_histories import PATH, sha256_of
from checker.tests.systems.amberio.test_history import W1, delete, get, put, refused
from checker.tests.systems.amberio.test_versions import copy, erase, get_version, listed, listed_versions, tag
from checker.tests.systems.rules import joins
from checker.tests.systems.rules.joins import EVICTED
from checker.tests.systems.rules.records import Records, RegisterRecords

READ = get("r", 20, 30, 1, "w1")
UNSHOWN = replace(READ, sha256=None)
DELETED = delete("d", 20, 30, 2)
V1, V2 = versions.W1, versions.W2
LOST = put("u", 0, None)
TAGGED = tag("t", 20, 30, 2)

WRONG: dict[str, list[ObjectOperation]] = {
    **{name: history for name, (history, _, _) in (plain.WRONG | versions.WRONG).items()},
    # each client by itself
    "a read with a write id": [W1, replace(READ, after=0, write_id="r")],
    "a deletion where nothing was ever written": [get("r", 0, 5, 0, deleted=True)],
    "a client's first line missing": [W1, replace(READ, op=2, after=1)],
    "a client that does two things at once": [W1, replace(READ, after=0), replace(READ, op=2, after=1)],
    "a success with the status of an error": [replace(W1, status=503)],
    "a failed read that found something": [W1, replace(READ, outcome="failed")],
    "a read that succeeded with the status of a server's error": [W1, replace(UNSHOWN, status=503)],
    "a read that succeeded without a generation": [W1, replace(UNSHOWN, generation=None)],
    "a body with the status of a missing object": [W1, replace(READ, status=404)],
    "a body where nothing was ever written": [get("r", 0, 5, 0, "x")],
    "a body of a tombstone": [W1, DELETED, get("r", 40, 50, 2, sha256=sha256_of("x"))],
    "a version that is read under another id": [V1, replace(get_version("v", 20, 1, 1, "w1"), version=7)],
    "an object withheld from a read that asked for presence": [W1, replace(UNSHOWN, condition="exists")],
    "an object shown to a read that asked for absence": [W1, replace(READ, condition="absent")],
    "an object shown to a read that asked for another": [W1, replace(READ, condition="etag_is", condition_etag="0")],
    "an object shown to a read that had it": [W1, replace(READ, condition="etag_is_not", condition_etag=W1.etag)],
    # makers
    "two tags that made one generation": [V1, TAGGED, tag("t2", 20, 30, 2)],
    "a delete that claims the generation of a put": [W1, delete("d", 0, 10, 1, deleted=None)],
    "two conditional deletes that made one tombstone, beside an unknown one": [
        W1,
        delete("u", 0, None),
        *(delete(client, 20, 30, 2, condition="exists") for client in ("d1", "d2")),
    ],
    "a body at a second generation, beside an unknown write": [W1, LOST, get("r", 20, 30, 2, "w1")],
    "bytes that nobody wrote, beneath a deleted version": [
        V1,
        V2,
        erase("d", 40, 50, 2, 3),
        versions.get("r", 60, 3, "x", 0),
    ],
    # preconditions
    "an unknown write that asked for absence and replaced an object": [
        W1,
        replace(LOST, condition="absent"),
        get("r", 20, 30, 2, "u"),
    ],
    "a put that asked for absence and replaced what was tagged": [
        V1,
        TAGGED,
        versions.put("w3", 40, 50, 3, condition="absent"),
    ],
    "a put that asked for presence and was the first": [replace(W1, condition="exists")],
    "a put that asked for presence and was refused": [W1, refused(put("f", 20, 30, condition="exists"))],
    "a put that excluded another etag and was refused": [
        W1,
        refused(put("f", 20, 30, condition="etag_is_not", condition_etag="0")),
    ],
    "a put without a condition that was refused": [W1, refused(put("f", 20, 30))],
    # versions, lists and copies
    "a copy of another size than its source": [
        replace(V1, size_bytes=9),
        copy("c", 40, 1, V1.path, "w1", path="b/c", size_bytes=7),
    ],
    "a version that is current again, with other bytes": [
        V1,
        V2,
        erase("d", 40, 50, 2, 3),
        versions.get("r", 60, 3, "w2", 1),
    ],
    "an older version that is current, beside an unknown delete that had no effect": [
        V1,
        V2,
        erase("u", 35, None, 2),
        erase("d", 40, 50, 0, 3),
        versions.get("r", 60, 3, "w1", 1),
        get_version("v", 70, 2, 3, "w2"),
    ],
    "a version that is listed with another etag": [V1, listed_versions("l", 20, (1, "x"))],
    "a list with another etag than is read after a tag": [
        replace(V1, etag=None, versioned=False, version=None),
        listed("l", 12, (V1.path, "x")),
        TAGGED,
        versions.get("r", 40, 2, "w1", None),
    ],
    "a copy with the etag of its source, and other bytes": [
        V1,
        copy("c", 40, 1, V1.path, "w1", path="b/c", sha256=sha256_of("x")),
    ],
}

COLLECTED = [{"event": "Collect", "path": PATH, "was_generation": 2}]
RECORDS: dict[str, Records | RegisterRecords] = {
    **{name: Records(operations) for name, operations in WRONG.items()},
    "a register with a value that nobody wrote": RegisterRecords(
        [consistency.Operation(id=1, client="c", function="read", result=1, outcome="ok", invoke_us=0, return_us=1)]
    ),
    "an object from before the run that a list omits before it is imported": Records(
        [put("import-e", 0, 100, 1), joins.listed(listed=[]), get("r", 60, 70, 1, "import-e", node="n1")],
        [joins.page(), *joins.write(1, "import-e", 1), joins.read(1)],
    ),
    "an evicted register that is read as missing": Records([W1, get("r", 20, 30, 0, status=404)], EVICTED),
    "a put that asked for the generation before a forgotten one": Records(
        [W1, DELETED, put("w3", 40, 50, 3, condition="generation_is", condition_generation=1)], COLLECTED
    ),
    "a put that asked for absence and was refused at a forgotten tombstone": Records(
        [W1, DELETED, refused(put("f", 40, 50, condition="absent"))], COLLECTED
    ),
}
