"""A claim about the origin is accepted only if a response of the same exchange supports it."""

from pathlib import Path

import msgspec
import pytest

from checker.history import TracedRun
from checker.systems.amberio import claims
from checker.systems.amberio.claims import LoggedResponse, TraceClaim, false_claims
from checker.tests.systems.amberio.test_history import REGISTER
from checker.trace.load import Traces

LOG = [LoggedResponse("n1", "x", "cluster/k", "e1", 3), LoggedResponse("n1", "y", "cluster/k", None)]
TRUE = TraceClaim("Probe", "n1", "x", "k", "e1", 3)


@pytest.mark.parametrize(
    ("claim", "is_true"),
    [
        (TRUE, True),
        (TRUE._replace(generation=0), True),
        (TRUE._replace(etag=""), True),
        (TraceClaim("Probe", "n1", "y", "k", None), True),
        (TraceClaim("Probe", "n1", "z", "never/../sent", None), True),
        (TraceClaim("Probe", "n1", "z", "k", None), False),
        (TRUE._replace(node="n2"), False),
        (TRUE._replace(exchange="y"), False),
        (TRUE._replace(key="other"), False),
        (TRUE._replace(etag="e2"), False),
        (TRUE._replace(generation=2), False),
    ],
)
def test_a_claim_must_agree_with_the_response_of_its_exchange(claim: TraceClaim, is_true: bool) -> None:
    assert any(false_claims([claim], LOG)) != is_true


def test_a_response_supports_one_claim_of_each_kind() -> None:
    assert len(list(false_claims([TRUE, TRUE._replace(kind="Fetch"), TRUE], LOG))) == 1


def test_a_run_with_claims_but_without_a_log_gets_a_note(tmp_path: Path) -> None:
    run = TracedRun(tmp_path, REGISTER, Traces(REGISTER, ()))
    assert not claims.check(run).notes
    run.traces.kind.append(run.traces.kinds.index("Probe"))
    assert claims.check(run).notes == [claims.NOT_COMPARED]


@pytest.mark.parametrize(
    "lie", [{}, {"id": "y"}, {"etag": "e2"}, {"condition": "e0"}, {"owner": "b"}, {"state": "taking"}, {"lease_ms": 9}]
)
def test_a_claim_about_a_fence_must_match_the_log_in_every_field(lie: dict[str, object], tmp_path: Path) -> None:
    def claimed(**fields: object) -> dict[str, object]:
        return {name: lie.get(name, value) for name, value in fields.items()}

    response = LoggedResponse("n1", "x", "fence", "e1", fence='{"owner": "a", "state": "held", "lease_s": 1.5}')
    event = {
        "event": "ReadFence",
        "node": "n1",
        "found": claimed(owner="a", state="held", lease_ms=1500),
        "at_origin": claimed(id="x", key="fence", etag="e1", condition=None),
    }
    (tmp_path / "log").write_bytes(msgspec.json.encode(response))
    (tmp_path / "n1.1.ndjson").write_bytes(msgspec.json.encode(event) + b"\n")
    assert len(claims.check_site(tmp_path, tmp_path / "log").anomalies) == len(lie)
