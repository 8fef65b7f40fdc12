"""How summaries count the clients' operations."""

from msgspec.structs import replace

from checker.operations import Operation, describe_outcomes


def test_expected_refusals_are_counted_apart_from_errors() -> None:
    ok = Operation(client="c", op=1, kind="put", path="a", invoke_us=0, return_us=1, outcome="ok", status=201)
    failed = [replace(ok, outcome="failed", status=status) for status in (404, 409, 412, 503, None)]
    assert describe_outcomes([ok, *failed, replace(ok, outcome="unknown", status=503)]) == (
        "1 ok, 3 declined (unmet condition, not found), 2 with an error, 1 unknown"
    )
