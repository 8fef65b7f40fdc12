"""A history that was recorded in a way that hides anomalies gets no verdict, and its careful twin is accepted."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from checker.cli.main import app
from checker.history import Check, Fault, History, Operation, check_history, find_model, write_history


def operations(script: str) -> list[Operation]:
    """Parse "function key argument > result; ...". An error after "!" means failed, and after "?" unknown."""
    found = []
    for number, text in enumerate(script.split("; "), 1):
        text, is_failed, failure = text.partition(" !")
        text, is_unknown, error = text.partition(" ?")
        call, _, result = text.partition(" > ")
        function, key, argument = [*call.split(), "null"][:3]
        found.append(
            Operation(
                id=number,
                client="c",
                function=function,
                key=key.strip("-"),
                argument=json.loads(argument),
                result=json.loads(result or argument if function == "txn" else result or "null"),
                outcome="failed" if is_failed else "unknown" if is_unknown else "ok",
                error=failure or error,
                invoke_us=100 * number,
                return_us=100 * number + 50,
            )
        )
    return found


def checked(model: str, history: list[Operation], *faults: Fault) -> Check:
    return check_history(find_model(model), History(history, faults))


READ_BACK = "write x 1; read x > 1"
APPENDED = 'txn - [["append",1,1]]; txn - [["read",1,null]] > [["read",1,[1]]]'


@pytest.mark.parametrize(
    ("model", "script", "reason"),
    [
        ("set", "add x 1; add x 2; read x > [1,2]; add x 3", "follows 1 of the 3"),
        ("set", "add x 1; add x 2; read x > [1,2]; add x 3; read x > [1,2,3]", ""),
        ("counter", "add x 1; read x > 1; add x 1; add x 1", "follows 2 of the 3"),
        ("counter", "add x 1; add x 1; read x > 2; add x 1", ""),
        ("register", f"{READ_BACK}; write y 2; write z 3; read Y", "follows 2 of the 3"),
        ("append", f'{APPENDED}; txn - [["append",1,2],["append",2,1]]', "follows 2 of the 3"),
        ("queue:unordered", "enqueue x 1; drain x > [1]; enqueue x 2", "1 value may be lost"),
        ("queue", "enqueue x 1; dequeue x > 1; enqueue x 2; enqueue x 3", "2 values may be lost"),
        ("queue", "enqueue x 1; dequeue x > 1; enqueue x 2", ""),
        ("register", f"{READ_BACK}; read x !HTTP 404; write x 2; read x > 2", "seems to have missed"),
        ("register", f"{READ_BACK}; read x ?KeyError: 'x'", "seems to have missed"),
        ("register", f"read x !HTTP 404; {READ_BACK}; read x !no route to 10.0.0.1:404", ""),
        ("register", f"{READ_BACK}; read x ?404 leader not found", ""),
        ("register", f"{READ_BACK}; write x 2; read x !gone", "every read after the last write"),
        ("register", f"{READ_BACK}; write x 2; read x ?timeout", ""),
        ("register", f"{READ_BACK}; {READ_BACK}", "the same value"),
        ("register", f"{READ_BACK}; write - 2; read x > 1", "others have none"),
        ("append", f'{APPENDED}; txn - [["read","1",null]] > [["read","1",[]]]', 'the keys 1 and "1"'),
        ("register", "write x 1 ?; write x 2 ?; write x 3 ?; read x > 1", "none of the 3 writes"),
    ],
)
def test_a_workload_must_be_able_to_show_a_lost_write(model: str, script: str, reason: str) -> None:
    check = checked(model, operations(script))
    assert check.status == ("unchecked" if reason else "accepted") and reason in "".join(check.reasons)


def test_a_history_may_end_during_a_fault() -> None:
    history = operations(f"{READ_BACK}; write x 2; read x !no quorum")
    assert checked("register", history, Fault(name="partition", start_us=360)).status == "accepted"


def test_a_clock_that_orders_almost_nothing_gives_no_verdict() -> None:
    history = operations(f"{READ_BACK}; write x 2; read x > 2")
    in_seconds = [replace(each, invoke_us=7, return_us=7) for each in history]
    in_two_units = [replace(each, return_us=1000 * each.invoke_us) for each in history]
    assert "at the same instant" in checked("register", in_seconds).reasons[0]
    assert "no operation returned before" in checked("register", in_two_units).reasons[0]


@pytest.mark.parametrize(("value", "status"), [(1, "unchecked"), (2, "accepted")])
def test_a_clients_operations_keep_their_order_where_their_times_touch(value: int, status: str) -> None:
    history = operations(f"write x 1; write x 2; read x > {value}")
    assert checked("register", [replace(each, return_us=each.invoke_us + 100) for each in history]).status == status


@pytest.mark.parametrize(("client", "first_id", "code"), [("d", 1, 2), ("c", 3, 2), ("c", 1, 0)])
def test_the_parts_of_one_history_are_not_checked_apart(tmp_path: Path, client: str, first_id: int, code: int) -> None:
    history, files = operations(READ_BACK), [tmp_path / "a.ndjson", tmp_path / "b.ndjson"]
    write_history(History(history), files[0])
    write_history(History([replace(each, id=at, client=client) for at, each in enumerate(history, first_id)]), files[1])
    result = CliRunner().invoke(app, ["history", *map(str, files), "--model", "register"])
    assert (result.exit_code, "parts of one history" in result.output) == (code, bool(code))
