"""How summaries count the clients' operations."""

from msgspec.structs import replace

from checker.operations import describe_outcomes
from checker.systems.amberio.operations import ObjectOperation


def test_expected_refusals_are_counted_apart_from_errors() -> None:
    ok = ObjectOperation(client="c", op=1, kind="put", path="a", invoke_us=0, return_us=1, outcome="ok", status=201)
    failed = [replace(ok, outcome="failed", status=status) for status in (404, 409, 412, 503, None)]
    operations = [ok, *failed, replace(ok, outcome="unknown", status=503)]
    assert describe_outcomes(each.as_operation() for each in operations) == (
        "1 ok, 3 declined (unmet condition, not found), 2 with an error, 1 unknown"
    )
