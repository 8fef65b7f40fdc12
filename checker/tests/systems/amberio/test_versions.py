"""The check of responses about versions: it accepts what correct registers did, and refuses every false response."""

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings

from checker.systems.amberio.model import check_operations
from checker.systems.amberio.operations import ListedVersion, ObjectOperation
from checker.tests.access import witness_ids
from checker.tests.systems.amberio.register_histories import etag_of, sha256_of
from checker.tests.systems.amberio.version_histories import valid_histories

PATH = "b/k"


@settings(max_examples=600, deadline=None)
@given(valid_histories())
def test_histories_of_correct_versioned_registers_are_accepted(history: list[ObjectOperation]) -> None:
    assert check_operations(history) == []


def operation(kind: str, client: str, invoke_us: int, return_us: int | None, **fields: Any) -> ObjectOperation:
    outcome = "unknown" if return_us is None else "ok"
    given_fields = {"op": 1, "path": PATH, "outcome": outcome, **fields}
    return ObjectOperation(client=client, invoke_us=invoke_us, return_us=return_us, kind=kind, **given_fields)  # type: ignore[arg-type]


def put(
    client: str, invoke_us: int, return_us: int | None, generation: int | None = None, **fields: Any
) -> ObjectOperation:
    result: dict[str, Any] = {"write_id": client, "sha256": sha256_of(client), "versioned": True}
    if generation is not None:
        result |= {"generation": generation, "version": generation, "deleted": False, "etag": etag_of(client)}
    return operation("put", client, invoke_us, return_us, **{**result, **fields})


def mark(client: str, invoke_us: int, return_us: int | None, generation: int | None = None) -> ObjectOperation:
    result = {} if generation is None else {"generation": generation, "version": generation, "deleted": True}
    return operation("mark", client, invoke_us, return_us, write_id=client, versioned=True, **result)


def erase(
    client: str, invoke_us: int, return_us: int | None, version: int, generation: int | None = None
) -> ObjectOperation:
    """Delete a version."""
    return operation("delete", client, invoke_us, return_us, write_id=client, of_version=version, generation=generation)


def tag(client: str, invoke_us: int, return_us: int | None, generation: int | None = None) -> ObjectOperation:
    return operation("tag", client, invoke_us, return_us, write_id=client, generation=generation)


def shown(body_of: str) -> dict[str, Any]:
    return {"deleted": False, "etag": etag_of(body_of), "sha256": sha256_of(body_of)} if body_of else {"deleted": True}


def get(client: str, at_us: int, generation: int, body_of: str, version: int | None, **fields: Any) -> ObjectOperation:
    result = {"generation": generation, "version": version, **shown(body_of)}
    return operation("get", client, at_us, at_us + 5, **{**result, **fields})


def get_version(client: str, at_us: int, of: int, generation: int, body_of: str = "", **fields: Any) -> ObjectOperation:
    version = of if body_of else None
    return get(client, at_us, generation, body_of, version, of_version=of, **fields)


def listed(client: str, at_us: int, *paths: tuple[str, str]) -> ObjectOperation:
    return operation(
        "list", client, at_us, at_us + 5, path="b/", listed=[(path, etag_of(body)) for path, body in paths]
    )


def listed_versions(client: str, at_us: int, *versions: tuple[int, str]) -> ObjectOperation:
    """Return an operation that lists the given versions, newest first.

    Each version is a pair of its id and the write whose body it has, which is "" for a delete marker.
    """
    entries = [
        ListedVersion(PATH, version, at == 0, not body, etag_of(body) if body else None)
        for at, (version, body) in enumerate(versions)
    ]
    return operation("list_versions", client, at_us, at_us + 5, path="b/", versions=entries)


def copy(client: str, invoke_us: int, generation: int, source: str, body_of: str, **fields: Any) -> ObjectOperation:
    result = {"generation": generation, "version": generation, "deleted": False, "etag": etag_of(body_of)}
    return operation(
        "copy", client, invoke_us, invoke_us + 5, write_id=client, versioned=True, source=source, **result, **fields
    )


W1, W2 = put("w1", 0, 10, 1), put("w2", 20, 30, 2)

WRONG = {
    "a version that is not there though nobody deleted it": (
        [W1, W2, get_version("r", 40, 1, 2)],
        "version-kept",
        ["r/1", "w1/1"],
    ),
    "a version that is not there before anybody began to delete it": (
        [W1, W2, get_version("r", 40, 1, 2), erase("d", 60, None, 1)],
        "version-kept",
        ["r/1", "w1/1"],
    ),
    "a version that is not there at a generation below the one that a delete of it made": (
        [W1, W2, get_version("r", 40, 1, 2), erase("d", 35, 60, 1, 3)],
        "version-kept",
        ["r/1", "w1/1"],
    ),
    "a version that a list of versions lacks": (
        [W1, W2, listed_versions("l", 40, (2, "w2"))],
        "version-kept",
        ["l/1", "w1/1"],
    ),
    "a version that is there after a delete of it was acknowledged": (
        [W1, W2, erase("d", 40, 50, 1, 3), get_version("r", 60, 1, 3, "w1")],
        "version-gone",
        ["d/1", "r/1"],
    ),
    "a version that comes back": (
        [W1, W2, erase("u", 35, None, 1), get_version("r1", 40, 1, 3), get_version("r2", 50, 1, 3, "w1")],
        "version-gone",
        ["r1/1", "r2/1"],
    ),
    "a version that a list has after a delete of it was acknowledged": (
        [W1, W2, erase("d", 40, 50, 1, 3), listed_versions("l", 60, (2, "w2"), (1, "w1"))],
        "version-gone",
        ["d/1", "l/1"],
    ),
    "a version that is read before it can have been made": (
        [W1, get_version("r", 5, 2, 1, "w2"), put("w2", 6, 30, 2)],
        "version-made",
        ["r/1"],
    ),
    "a version whose bytes are those of another": (
        [W1, W2, get_version("r", 40, 1, 2, "w2")],
        "one-content",
        ["r/1", "w1/1"],
    ),
    "a delete marker that is read as an object": (
        [W1, mark("m", 20, 30, 2), get_version("r", 40, 2, 2, "w1")],
        "one-content",
        ["m/1", "r/1"],
    ),
    "a version that is named by another generation than the one that made it": (
        [W1, put("w2", 20, 30, 2, version=7)],
        "version-named",
        ["w2/1"],
    ),
    "a write that replaced the null version where it should have made one": (
        [W1, put("w2", 20, 30, 2, version=None)],
        "version-named",
        ["w2/1"],
    ),
    "an older version that is read as the current one": (
        [W1, W2, put("w3", 35, 36, 3), erase("d", 40, 50, 1, 4), get("r", 60, 4, "w2", 2)],
        "newest-is-current",
        ["r/1", "w3/1"],
    ),
    "an object that is gone while a version of it is there": (
        [W1, W2, erase("d", 40, 50, 1, 3), get("r", 60, 3, "", None), get_version("v", 70, 2, 3, "w2")],
        "newest-is-current",
        ["r/1", "v/1"],
    ),
    "a tag that changed the bytes": (
        [put("w1", 0, 10, 1, version=None, versioned=False), tag("t", 20, 30, 2), get("r", 40, 2, "w0", None)],
        "content-kept",
        ["r/1", "t/1", "w1/1"],
    ),
    "a tag that brought back the attributes of an older body": (
        [
            put("w1", 0, 10, 1, version=None, versioned=False, note="w1"),
            tag("t", 20, 30, 2),
            get("r", 40, 2, "w1", None, note="w0"),
        ],
        "content-kept",
        ["r/1", "t/1", "w1/1"],
    ),
    "a version that was written at another time than before": (
        [W1, get("r1", 20, 1, "w1", 1, modified="noon"), get_version("r2", 40, 1, 1, "w1", modified="one o'clock")],
        "one-content",
        ["r1/1", "r2/1"],
    ),
    "a tag that was refused though an object was there": (
        [W1, msgspec.structs.replace(tag("t", 20, 30), outcome="failed", status=404)],
        "refused-rightly",
        ["t/1", "w1/1"],
    ),
    "two writes that made one generation, one of them a marker": (
        [W1, mark("m", 20, 30, 1)],
        "one-writer",
        ["m/1", "w1/1"],
    ),
    "a generation that no delete of a version is left over for": (
        [W1, put("w3", 20, 30, 3)],
        "written-once",
        ["w3/1"],
    ),
    "a tombstone that only a put is left over for": (
        [W1, put("u", 5, None), get("r", 20, 2, "", None)],
        "written-once",
        ["r/1"],
    ),
    "a list without an object that is there": ([W1, listed("l", 20)], "listed-rightly", ["l/1"]),
    "a list with an object that is deleted": (
        [W1, mark("m", 20, 30, 2), listed("l", 40, (PATH, "w1"))],
        "listed-rightly",
        ["l/1"],
    ),
    "a list with an older object": ([W1, W2, listed("l", 40, (PATH, "w1"))], "listed-rightly", ["l/1"]),
    "a list with a path that nobody wrote": (
        [W1, listed("l", 20, (PATH, "w1"), ("b/x", "w1"))],
        "listed-rightly",
        ["l/1"],
    ),
    "a copy of what its source was before": (
        [put("s1", 0, 10, 1, path="b/s"), put("s2", 20, 30, 2, path="b/s"), copy("c", 40, 1, "b/s", "s1")],
        "copied-rightly",
        ["c/1"],
    ),
    "a copy of a version with the bytes of another one": (
        [W1, W2, copy("c", 40, 1, PATH, "w2", path="b/c", source_version=1)],
        "copied-rightly",
        ["c/1"],
    ),
    "a copy of a version after a delete of it was acknowledged": (
        [W1, W2, erase("d", 40, 50, 1, 3), copy("c", 60, 1, PATH, "w1", path="b/c", source_version=1)],
        "version-gone",
        ["c/1", "d/1"],
    ),
    "a copy of what never was there": ([copy("c", 40, 1, "b/s", "s1")], "copied-rightly", ["c/1"]),
    "a read of a version that is older than what was returned for its path": (
        [W1, W2, get_version("r", 40, 1, 1, "w1")],
        "real-time",
        ["r/1", "w2/1"],
    ),
}


@pytest.mark.parametrize("what", WRONG)
def test_an_invalid_history_is_refused_with_its_witness(what: str) -> None:
    history, rule, operations = WRONG[what]
    anomalies = [anomaly for anomaly in check_operations(history) if anomaly.name == rule]
    assert [sorted(witness_ids(anomaly)) for anomaly in anomalies] == [operations]
    assert any(name in anomalies[0].explanation for name in operations)


RIGHT = {
    "a delete of a version that brings back the one beneath": [
        W1,
        W2,
        erase("d", 40, 50, 2, 3),
        get("r", 60, 3, "w1", 1),
    ],
    "a delete of a marker that brings the object back": [
        W1,
        mark("m", 20, 30, 2),
        erase("d", 40, 50, 2, 3),
        get("r", 60, 3, "w1", 1),
        listed("l", 70, (PATH, "w1")),
    ],
    "a marker on a marker": [mark("m1", 0, 10, 1), mark("m2", 20, 30, 2), get("r", 40, 2, "", 2)],
    "two deletes of one version, of which one found it gone": [
        W1,
        W2,
        erase("d1", 40, 50, 1, 3),
        erase("d2", 60, 70, 1, 3),
    ],
    "a delete of a version that found it gone, at what another write had made": [
        W1,
        erase("d1", 20, 30, 1, 2),
        put("w3", 35, 40, 3),
        erase("d2", 60, 70, 1, 3),
    ],
    "a version that is gone beside an unknown delete of it": [W1, erase("u", 15, None, 1), get_version("r", 20, 1, 2)],
    "a tag, and what was there before": [W1, tag("t", 20, 30, 2), get("r", 40, 2, "w1", 1)],
    "an unknown tag that nobody saw": [W1, tag("t", 5, None), put("w3", 20, 30, 3)],
    "unknown deletes of versions that had to make way for others": [
        W1,
        erase("u1", 11, None, 1),
        put("u2", 12, None),
        mark("m", 20, 30, 4),
        get("r", 40, 4, "", 4),
    ],
    "a list beside a delete": [W1, mark("m", 20, 30, 2), listed("l", 27, (PATH, "w1"))],
    "a copy of what its source was meanwhile": [
        put("s1", 0, 10, 1, path="b/s"),
        put("s2", 42, 60, 2, path="b/s"),
        copy("c", 40, 1, "b/s", "s1"),
    ],
    "a copy of an older version": [W1, W2, copy("c", 40, 1, PATH, "w1", path="b/c", source_version=1)],
    "an unknown tag of a version beneath a marker": [
        W1,
        mark("m", 20, 30, 2),
        msgspec.structs.replace(tag("t", 35, None), of_version=1),
        get("r", 40, 3, "", 2),
    ],
    "a tag that did not find the version that it names": [
        W1,
        W2,
        erase("d", 40, 50, 1, 3),
        get("r", 55, 3, "w2", 2),
        msgspec.structs.replace(tag("t", 65, 70), outcome="failed", status=404, of_version=1),
    ],
    "a tag that was never acknowledged, of a write that was not either": [
        mark("m", 0, 10, 1),
        put("u", 20, None, condition="absent", versioned=False),
        tag("t", 30, None),
        get("r", 50, 3, "u", None),
    ],
    "an object that was never acknowledged, brought back by a delete that was not either": [
        mark("m", 0, 10, 1),
        put("u", 20, None, condition="absent", versioned=False),
        put("w3", 30, 40, 3),
        erase("d", 45, None, 3),
        get("r", 60, 4, "u", None),
    ],
    "an object that was never acknowledged, brought back by a delete": [
        mark("m", 0, 10, 1),
        put("u", 20, None, condition="absent", versioned=False),
        put("w3", 30, 40, 3),
        erase("d", 45, 55, 3, 4),
        get("r", 60, 4, "u", None),
    ],
    "a copy that was never acknowledged, read": [
        put("s1", 0, 10, 1, path="b/s"),
        operation("copy", "c", 20, None, write_id="c", versioned=True, source="b/s"),
        get("r", 40, 1, "s1", 1),
    ],
}


@pytest.mark.parametrize("what", RIGHT)
def test_a_valid_history_is_accepted(what: str) -> None:
    assert check_operations(RIGHT[what]) == []
