"""A finding shows the requests that matter, in the terminal and at the top of the HTML report."""

from pathlib import Path

from checker.bucket.finding import explain
from checker.bucket.log import Execute, GiveUp, Invoke, Reply, Request
from checker.operations import Operation
from checker.report import as_text, write_reports
from checker.tests.bucket.logs import exchange, log_of, ok
from checker.verdict import Anomaly, Check, Verdict, read_verdict

LOCK = Request("PutObject", "<lock>", if_none_match="*")
EXPECTED = """\
stuck: Nobody gets the lock.

writer next   bucket
  ●      │      │  writer: #1 add(1) begins
  ├────────────>│  PUT <lock> (If-None-Match: *)
  │      │      ●  the bucket applies writer's PUT <lock>
  │x────────────┤  the connection is reset  [fault: applied-reset]
  ●      │      │  writer: #1 add(1) fails
  │      │<────>│  PUT <lock> (If-None-Match: *) → 412
Time runs downwards. The diagram leaves out 30 other requests.

promise    Progress.
schedule   A reset.
allowed    S3 may behave this way: TLC accepted the bucket's log against the specification of S3.
reproduced in 2 of 3 runs
replay     again
"""


def stuck_lock(*, has_witness: bool = False) -> Verdict:
    log = log_of(
        (Request("GetObject", "a"), ok("A")),
        Invoke(1, "writer", LOCK),
        Execute(1, ok("L")),
        GiveUp(1, "reset", fault="applied-reset"),
        *(event for call in range(2, 32) for event in exchange(call, LOCK, Reply(412), "next")),
    )
    add = Operation(id=1, client="writer", function="add", argument=1, outcome="unknown", invoke_us=5, return_us=65)
    stuck = Anomaly("stuck", "Nobody gets the lock.", (add,) if has_witness else ())
    found = explain(
        stuck, log, [add], promise="Progress.", schedule=["A reset."], reproduced=2, attempts=3, replay="again"
    )
    return Verdict(checks=[Check("next-writer", [found])])


def test_the_diagram_leaves_out_unrelated_and_repeated_requests() -> None:
    assert as_text(stuck_lock())[: len(EXPECTED)] == EXPECTED


def test_the_diagram_ends_with_the_witness() -> None:
    assert "add(1) fails\nTime runs" in as_text(stuck_lock(has_witness=True))


def test_the_page_begins_with_the_escaped_diagram(tmp_path: Path) -> None:
    write_reports(stuck_lock(), tmp_path)
    assert "PUT &lt;lock&gt;</text>" in (tmp_path / "report.html").read_text().partition("<h2")[0]


def test_a_finding_survives_in_the_verdict_file(tmp_path: Path) -> None:
    write_reports(stuck_lock(), tmp_path)
    assert read_verdict(tmp_path / "verdict.json") == stuck_lock()
