"""The textbook example of each anomaly gets its name."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from checker.history import History, Operation, Outcome, check_history, find_model
from checker.tests.history.reference import as_registers

MANUAL = (Path(__file__).parents[3] / "docs/verify/histories.md").read_text()
LEVELS = ["read-committed", "snapshot-isolation", "serializable", "strict-serializable"]
OUTCOMES: dict[str, Outcome] = {"!": "failed", "?": "unknown"}
TRANSFER = 'transfer {"from":"a","to":"b","amount":1}'

# Operations follow each other: "function argument > result". A leading "!" is refused, and "?" unknown.
OBJECTS = [
    ("register", "stale-read", "write 1; write 2; read > 1"),
    ("register", "stale-read", 'write {"a":1,"b":[2]}; write [3]; read > {"b":[2],"a":1}'),
    ("register", "garbage-read", "read > 1"),
    ("register", "garbage-read", "write [1]; read > [true]"),
    ("register", "aborted-read", "!write 1; read > 1"),
    ("register", "future-read", "read > 1; write 1"),
    ("register", "not-linearizable", "write 1; write 1; write 2; read > 1"),
    ("cas-register", "lost-update", "write 1; ?cas [1,2]; read > 2; cas [1,3] > true"),
    ("cas-register", "false-conflict", "write 1; cas [1,2] > false; read > 1"),
    ("counter", "count-too-low", "add 2; ?add -1; read > 0"),
    ("counter", "count-too-high", "?add 1; !add 1; read > 2"),
    ("counter", "non-monotonic-read", "?add 1; read > 1; read > 0"),
    ("counter", "not-linearizable", "add 5; ?add 3; read > 6"),
    ("set", "lost-write", "add 1; add 2; read > [2]"),
    ("set", "stale-read", "add 1; read > []; read > [1]"),
    ("set", "duplicate", "add 1; read > [1,1]"),
    ("queue", "out-of-order", "enqueue 1; enqueue 2; drain > [2,1]"),
    ("queue", "false-empty", "enqueue 1; dequeue; dequeue > 1"),
    ("queue:unordered", "duplicate", "enqueue 1; enqueue 2; dequeue > 2; drain > [1,2]"),
    ("queue:at-least-once", "lost-write", "enqueue 1; enqueue 2; enqueue 3; ?dequeue; drain > [3,3]"),
    ("lock", "two-holders", "acquire > 1; !release 1; acquire > 2; release 1"),
    ("lock", "duplicate-token", "acquire > 1; release 1; acquire > 1"),
    ("lock", "non-monotonic-token", "acquire > 2; release 2; acquire > 1"),
    ("lock:lease", "unfenced-write", "acquire > 1; acquire > 2; write 2 > true; write 1 > true"),
    ("bank", "wrong-total", 'open {"a":1,"b":1}; read > {"a":0,"b":1}'),
    ("bank", "negative-balance", 'open {"a":1,"b":1}; read > {"a":-1,"b":3}'),
    ("bank", "wrong-accounts", 'open {"a":1,"b":1}; read > {}'),
    ("bank", "not-linearizable", f'open {{"a":1,"b":1}}; {TRANSFER}; read > {{"a":1,"b":1}}'),
    ("bank", "not-linearizable", f'read > {{"a":1,"b":1}}; {TRANSFER}; read > {{"a":1,"b":1}}'),
    ("watch", "missed-event", "write 7 > 1; write 8 > 2; watch 0 > [[2,8]]"),
    ("watch", "missed-event", "write 7 > 1; write 8 > 2; catch-up 0 > [[1,7]]"),
    ("watch", "duplicate", "write 7 > 1; watch 0 > [[1,7],[1,7]]"),
    ("watch", "duplicate", "?write 7; watch 0 > [[1,7],[2,7]]"),
    ("watch", "out-of-order", "write 7 > 1; write 8 > 2; watch 0 > [[2,8],[1,7]]"),
    ("watch", "conflicting-revision", "write 7 > 1; ?write 8; watch 0 > [[1,8]]"),
    ("watch", "non-monotonic-revision", "write 7 > 2; write 8 > 1"),
]

# "x+1" appends 1 to x, and "x=12" reads [1, 2]. The level is the lowest that forbids the anomaly.
TRANSACTIONS = [
    ("read-committed", "G0", "x+1 y+1; x+2 y+2; x=12 y=21"),
    ("read-committed", "G1a", "!x+1; x=1"),
    ("read-committed", "G1b", "x+1 x+2; x=1"),
    ("read-committed", "G1c", "x+1 y=1; y+1 x=1"),
    ("read-committed", "internal", "x+1 x="),
    ("read-committed", "internal", "x=1 x+1"),
    ("read-committed", "torn-write", "x+1 x+2; x=2"),
    ("read-committed", "duplicate", "x+1; x=11"),
    ("read-committed", "garbage-read", "x=1"),
    ("read-committed", "incompatible-order", "x+1; x=1; x+2; x=2"),
    ("snapshot-isolation", "G-single", "?x+1 y+1; x=1 y="),
    ("snapshot-isolation", "lost-update", "x= x+1; x= x+2"),
    ("snapshot-isolation", "G-nonadjacent", "x+1; y+1; x=1 y=; x= y=1"),
    ("serializable", "G2", "x= y+1; y= x+1"),
    ("strict-serializable", "G-single-realtime", "x+1; y+1; x="),
]


def operation(number: int, text: str, function: str, argument: object, result: object) -> Operation:
    return Operation(
        id=number,
        client="c",
        function=function,
        argument=argument,
        result=result,
        outcome=OUTCOMES.get(text[0], "ok"),
        invoke_us=2 * number,
        return_us=2 * number + 1,
    )


def call(number: int, text: str) -> Operation:
    request, _, result = text.lstrip("!?").partition(" > ")
    function, _, argument = request.partition(" ")
    return operation(number, text, function, json.loads(argument or "null"), json.loads(result or "null"))


def transaction(number: int, text: str) -> Operation:
    steps = [
        ["append", word[0], int(word[2])] if word[1] == "+" else ["read", word[0], [int(digit) for digit in word[2:]]]
        for word in text.lstrip("!?").split()
    ]
    return operation(number, text, "txn", steps, steps)


@pytest.mark.parametrize(("model", "anomaly", "text"), OBJECTS)
def test_an_anomaly_gets_its_documented_name(model: str, anomaly: str, text: str) -> None:
    history = History([call(*each) for each in enumerate(text.split("; "))])
    assert check_history(find_model(model), history).anomaly_counts == {anomaly: 1}
    assert f"`{anomaly}`" in MANUAL


@pytest.mark.parametrize(("lowest", "anomaly", "text"), TRANSACTIONS)
def test_an_anomaly_of_transactions_is_forbidden_from_its_isolation_level_on(
    lowest: str, anomaly: str, text: str
) -> None:
    history = History([transaction(*each) for each in enumerate(text.split("; "))])
    found = [list(check_history(find_model(f"append:{level}"), history).anomaly_counts)[:1] for level in LEVELS]
    assert found == [[anomaly] if rank >= LEVELS.index(lowest) else [] for rank in range(len(LEVELS))]
    assert f"`{anomaly}`" in MANUAL


@pytest.mark.parametrize("model", ["append", "rw-register"])
@pytest.mark.parametrize(
    ("text", "anomalies"),
    [
        ("x=1; x+1", ["G1c-process"] * 3),
        ("x+1; y+1; y=1; x=", ["", "G-single-process", "G-single-process"]),
        ("x+1; x+2; x=1", ["", "G-single-process", "G-single-process"]),
        ("?x+1; x=; x=1", [""] * 3),
    ],
)
def test_only_a_strong_session_level_orders_a_clients_transactions(model: str, text: str, anomalies: list[str]) -> None:
    operations = [transaction(*each) for each in enumerate(text.split("; "))]
    history = History(operations if model == "append" else list(map(as_registers, operations)))
    for level, anomaly in zip(LEVELS, anomalies, strict=False):
        assert check_history(find_model(f"{model}:{level}"), history, trusts_workload=True).status == "accepted"
        check = check_history(find_model(f"{model}:strong-session-{level}"), history, trusts_workload=True)
        assert ("".join(check.anomaly_counts), check.reasons) == (anomaly, [])
        assert all(len(each.witness) <= 3 for each in check.anomalies)


def test_a_lost_write_is_refused_although_no_read_shows_the_order_of_the_writes() -> None:
    first, second, last = (as_registers(transaction(*each)) for each in enumerate(["x= x+1", "x+2", "x=1"]))
    history = History([first, replace(second, invoke_us=0), last])
    assert check_history(find_model("rw-register"), history).anomaly_counts == {"no-write-order": 1}
    assert "`no-write-order`" in MANUAL


@pytest.mark.parametrize("model", ["append", "list-append", "rw-register"])
def test_a_model_without_a_level_refuses_a_lost_commit(model: str) -> None:
    operations = [transaction(*each) for each in enumerate(["x+1", "x=1", "x+2", "x=1"])]
    history = History(list(map(as_registers, operations)) if model == "rw-register" else operations)
    assert check_history(find_model(model), history).anomaly_counts == {"G-single-realtime": 1}


def test_a_long_history_is_reduced_to_a_small_witness() -> None:
    texts = ["write 1", "read > 1"] * 100 + ["write 2", "read > 2", "write 3", "write 4", "read > 2", "write 5"]
    [anomaly] = check_history(find_model("register"), History([call(*each) for each in enumerate(texts)])).anomalies
    assert [str(each) for each in anomaly.witness] == ["#200 write 2: ok", "#203 write 4: ok", "#204 read → 2"]
