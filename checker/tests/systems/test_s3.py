"""The S3 spec holds and its mutants do not; the checker agrees with brute force, and allows what Amazon documents."""

import math
import re
from collections.abc import Sequence
from typing import Any, Final

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from checker.history import History, Operation, check_history, find_model
from checker.specs.modelcheck import model
from checker.systems.s3.calls import Body, ListedItem, Piece, Reply, Request, S3Exchange, body_digest
from checker.systems.s3.keys import ABSENT, KeyStep, ObservedValue
from checker.systems.s3.model import check_calls
from checker.systems.s3.order import STATES_MAX, contradiction, has_order
from checker.systems.s3.promises import PROMISES, Findings
from checker.systems.s3.replay import SPEC, replay
from checker.tla import tlc

SUITE: Final = model.read_suite("s3", SPEC.parent)
KEY: Final = "run/folder/key"
MISSING: Final = Reply(404, "NoSuchKey")
FALSE: Final = Reply(412, "PreconditionFailed")
CONFLICT: Final = Reply(409, "ConditionalRequestConflict")
LOST: Final = Reply(0, "Timeout")


def body(label: str) -> Body:
    return (Piece(label, 10),)


def call(start: int, end: int, request: Request, reply: Reply) -> S3Exchange:
    return S3Exchange(start, "client", "", request, reply, start, end)


def put(start: int, end: int, label: str, reply: Reply | None = None, **more: Any) -> S3Exchange:
    return call(start, end, Request("PutObject", KEY, body(label), **more), reply or Reply(200, etag=label))


def create(start: int, end: int, label: str, reply: Reply | None = None) -> S3Exchange:
    return put(start, end, label, reply, if_none_match=True)


def get(start: int, end: int, label: str) -> S3Exchange:
    reply = Reply(200, etag=label, digest=body_digest(body(label))) if label else MISSING
    return call(start, end, Request("GetObject", KEY), reply)


def delete(start: int, end: int, reply: Reply | None = None) -> S3Exchange:
    return call(start, end, Request("DeleteObject", KEY), reply or Reply(204))


def page(start: int, *entries: ListedItem, is_truncated: bool = False) -> S3Exchange:
    return call(start, start, Request("ListObjects", KEY), Reply(200, entries=entries, is_truncated=is_truncated))


UPLOAD: Final = (
    call(1, 2, Request("CreateMultipartUpload", KEY), Reply(200, upload="u")),
    call(3, 4, Request("UploadPart", KEY, body("a"), upload="u", part=1), Reply(200, etag="p")),
    call(7, 8, Request("CompleteMultipartUpload", KEY, body("a"), upload="u", parts=("p",)), Reply(200, etag="a")),
)
CASES: Final[dict[str, tuple[list[S3Exchange], set[str]]]] = {
    "a lost write lands after a later one": ([put(1, 2, "a", LOST), put(3, 4, "b"), get(5, 6, "a")], set()),
    "a lost write may be the winner": ([create(1, 2, "a", LOST), create(3, 4, "b", FALSE)], set()),
    "a lost delete lets a second creator in": ([delete(1, 2, LOST), create(3, 6, "a"), create(4, 7, "b")], set()),
    "all racers may get 409": ([create(1, 4, "a", CONFLICT), create(2, 5, "b", CONFLICT)], set()),
    "a delete takes precedence over an upload": ([*UPLOAD, delete(5, 6), get(9, 10, "")], set()),
    "a truncated page may be empty": ([put(1, 2, "a"), page(3, is_truncated=True)], set()),
    "equal times are concurrent": ([put(1, 2, "a"), get(2, 3, "")], set()),
    "an upload is lost": ([*UPLOAD, get(9, 10, "")], {"read-after-write", "linearizable-reads"}),
    "the last page is empty": ([put(1, 2, "a"), page(3)], {"list-after-write"}),
    "all racers get 412": (
        [create(1, 4, "a", FALSE), create(2, 5, "b", FALSE)],
        {"justified-refusals", "linearizable-conditions"},
    ),
    "a read goes back during a write": (
        [put(1, 2, "a"), put(3, 9, "b"), get(4, 5, "b"), get(6, 7, "a")],
        {"monotonic-reads", "linearizable-reads"},
    ),
    "readers disagree on the last writer": (
        [put(1, 3, "a"), put(2, 4, "b"), get(5, 6, "a"), get(7, 8, "b")],
        {"linearizable-reads"},
    ),
    "a swap overwrites a concurrent put": (
        [put(1, 2, "a"), put(3, 6, "b", if_match="a"), put(4, 5, "c"), get(7, 8, "b")],
        {"linearizable-conditions"},
    ),
}


def broken_by(calls: Sequence[S3Exchange]) -> set[str]:
    findings = Findings()
    check_calls([S3Exchange.of(each.as_operation()) for each in calls], findings)
    return set(findings.smallest)


@pytest.mark.parametrize("case", CASES)
def test_each_example_history_breaks_exactly_the_expected_promises(case: str) -> None:
    calls, expected = CASES[case]
    assert broken_by(calls) == expected


@st.composite
def histories(draw: st.DrawFn) -> list[S3Exchange]:
    """Draw a successful write of one key, followed by a few calls with arbitrary replies."""
    calls, acknowledged, labels = [put(0, draw(st.integers(0, 3)), "0")], ["0"], ["", "0"]
    for start in range(1, draw(st.integers(2, 7))):
        end, label = start + draw(st.integers(0, 3)), str(start)
        condition: Any = draw(
            st.sampled_from([{}, {"if_none_match": True}, {"if_match": draw(st.sampled_from(acknowledged))}])
        )
        reply = draw(st.sampled_from([None, LOST, FALSE if condition else None]))
        reading = get(start, end, draw(st.sampled_from(labels)))
        deleting = delete(start, end, draw(st.sampled_from([None, LOST])))
        calls.append(draw(st.sampled_from([put(start, end, label, reply, **condition), reading, deleting])))
        if calls[-1].request.body:
            labels.append(label)
            acknowledged += [label] * calls[-1].is_ok
    return calls


@pytest.mark.gate
def test_tlc_and_the_check_refuse_the_same_histories() -> None:
    drawn = [calls for calls, _ in CASES.values()]

    @settings(max_examples=200, derandomize=True, database=None)
    @given(histories())
    def collect(calls: list[S3Exchange]) -> None:
        drawn.append(calls)

    collect()
    moved = [
        replace(each, request=replace(each.request, key=f"run/{number}/key"))
        for number, calls in enumerate(drawn)
        for each in calls
    ]
    verdicts = replay(moved, tlc.locate(), 600)
    assert {"accepted", "refused"} <= set(verdicts.values())
    for number, calls in enumerate(drawn):
        assert verdicts[f"run/{number}"] in ("unchecked", "refused" if broken_by(calls) else "accepted"), calls


@st.composite
def steps(draw: st.DrawFn) -> list[KeyStep]:
    count = draw(st.integers(1, 7))
    findings = st.builds(ObservedValue, st.sampled_from([ABSENT, ABSENT, "0", "1"]), st.booleans())
    drawn = []
    for number in range(count):
        start, length = draw(st.integers(0, 6)), draw(st.integers(0, 4))
        leaves = draw(st.sampled_from([str(number), ABSENT, None]))
        is_optional = leaves is not None and draw(st.booleans())
        end = math.inf if is_optional and draw(st.booleans()) else start + length
        found = draw(findings if leaves is None else st.none() | findings)
        drawn.append(KeyStep(get(start, start, ""), end, found, leaves, is_optional))
    return drawn


def by_brute_force(left: Sequence[KeyStep], value: str = ABSENT) -> bool:
    for step in left:
        rest = [other for other in left if other is not step]
        if any(other.latest_us < step.call.invoke_us for other in rest):
            continue
        fits = step.found is None or step.found.admits(value)
        values = {value if step.leaves is None else step.leaves} if fits else set()
        if any(by_brute_force(rest, after) for after in (values | {value} if step.is_optional else values)):
            return True
    return not left


def test_a_stale_read_is_reported_before_any_long_search(monkeypatch: pytest.MonkeyPatch) -> None:
    budgets: list[int] = []
    monkeypatch.setattr("checker.systems.s3.freshness.has_order", lambda _, states_max: budgets.append(states_max))
    anomalies = find_model("s3").check([each.as_operation() for each in (put(1, 2, "a"), get(3, 4, ""))])
    assert next(iter(anomalies)).name == "read-after-write" and max(budgets) < STATES_MAX


@settings(max_examples=400, deadline=None)
@given(steps())
def test_the_search_agrees_with_brute_force_and_its_witness_has_no_order(drawn: list[KeyStep]) -> None:
    assert has_order(drawn) == by_brute_force(drawn)
    assert has_order(drawn) or not by_brute_force(contradiction(drawn))


@pytest.mark.parametrize(
    ("key", "argument", "expected"), [(KEY, {"range": "x"}, "$.range"), (KEY, 7, "operation 1"), ("k", None, "folder")]
)
def test_a_history_in_another_format_is_undecided(key: str, argument: object, expected: str) -> None:
    read = Operation(id=1, client="c", function="GetObject", key=key, argument=argument, outcome="unknown", invoke_us=1)
    verdict = check_history(find_model("s3"), History([read]), 600)
    assert verdict.status == "unchecked" and expected in " ".join(verdict.reasons)


def test_every_promise_is_a_theorem_and_every_theorem_has_a_spec_mutant() -> None:
    theorems = re.findall(r"^THEOREM (\w+) == .*?(\w+)$", (SPEC / "S3Promises.tla").read_text(), re.MULTILINE)
    assert {promise.theorem for promise in PROMISES.values()} == {name for name, _ in theorems}
    assert {check for _, check in theorems} <= {mutant.breaks for mutant in SUITE.mutants}
