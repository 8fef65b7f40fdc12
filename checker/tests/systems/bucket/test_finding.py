"""A finding shows the requests that matter, in the terminal and at the top of the HTML report."""

from pathlib import Path

from checker.operations import Operation
from checker.report import as_text, write_reports
from checker.systems.bucket.finding import explain, headline
from checker.systems.bucket.log import Execute, GiveUp, Invoke, Reply, Request
from checker.tests.systems.bucket.logs import exchange, log_of, ok
from checker.verdict import Anomaly, Check, Verdict, read_verdict
from checker.verdict.schedule_coverage import CoverageRow, ScheduleCoverage, Tally

LOCK = Request("PutObject", "<lock>", if_none_match="*", digest="D", body="<owner>")
COVERAGE = ScheduleCoverage(
    first_pass=Tally(5, 3, 2),
    singles=Tally(90, 3, 2),
    rows=(CoverageRow("write", "add", "PutObject <lock>", {"kill": Tally(4, 1, 1)}),),
)
EXPECTED = """\
stuck: Nobody gets the lock.

writer next   bucket
  ●      │      │  writer: add(1) begins
  ├────────────>│  PUT <lock> (If-None-Match: *)
  │      │      ●  the bucket applies writer's PUT <lock>
  │x────────────┤  the connection is reset  [fault: applied-reset]
  ●      │      │  writer: add(1) fails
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
        stuck,
        log,
        [add],
        promise="Progress.",
        schedule=["A reset."],
        reproduced=2,
        attempts=3,
        replay="again",
        outputs={"writer": "Traceback <here>"},
    )
    return Verdict(checks=[Check("next-writer", [found])], about={"application": "locks"}, coverage=COVERAGE)


def test_the_diagram_leaves_out_unrelated_and_repeated_requests() -> None:
    assert as_text(stuck_lock())[: len(EXPECTED)] == EXPECTED


def test_the_diagram_ends_with_the_witness() -> None:
    assert "add(1) fails\nTime runs" in as_text(stuck_lock(has_witness=True))


def test_the_page_begins_with_the_escaped_diagram(tmp_path: Path) -> None:
    write_reports(stuck_lock(), tmp_path)
    assert "PUT &lt;lock&gt;</text>" in (tmp_path / "report.html").read_text().partition("<h2")[0]


def test_the_page_has_bodies_output_and_coverage_but_nothing_about_nodes(tmp_path: Path) -> None:
    (tmp_path / "run.json").write_text('{"nodes": ["n1"], "scenario": "locks"}')
    write_reports(stuck_lock(), tmp_path)
    page = (tmp_path / "report.html").read_text().partition("<body>")[2]
    assert all(text in page for text in ("&lt;owner&gt;", "Traceback &lt;here&gt;", ">1/4<"))
    assert "node" not in page


def test_the_last_line_and_the_junit_file_have_the_coverage(tmp_path: Path) -> None:
    covered = (
        "covered 2 of 5 schedules of the first pass (2 remain, 1 tried in vain), "
        "2 of all 90 with one fault, and 0 with two"
    )
    write_reports(stuck_lock(), tmp_path)
    assert as_text(stuck_lock()).endswith(f"REFUSED: 1 finding; {covered}")
    assert f'<property name="coverage" value="{covered}"' in (tmp_path / "junit.xml").read_text()


def test_a_headline_names_operations_instead_of_their_numbers() -> None:
    read = Operation(id=6, client="observer", function="read", outcome="ok", invoke_us=1, return_us=2)
    assert headline(Anomaly("duplicate", "#6 has 2 copies of the value 3."), [read]) == (
        "The observer's read() has 2 copies of the value 3, which was written only once."
    )


def test_the_attempts_that_meet_a_lasting_fault_take_one_row() -> None:
    failed = (Invoke(call, "writer", LOCK) for call in range(1, 6))
    log = log_of(*(event for each in failed for event in (each, GiveUp(each.call, "reset", fault="lasting-reset"))))
    found = explain(Anomaly("stuck", ""), log, [], promise="", schedule=[], reproduced=1, attempts=1, replay="").finding
    assert found and [row.text.rpartition("; ")[2] for row in found.rows[1:]] == [
        "the same happens to 4 further attempts"
    ]


def test_a_finding_survives_in_the_verdict_file(tmp_path: Path) -> None:
    write_reports(stuck_lock(), tmp_path)
    assert read_verdict(tmp_path / "verdict.json") == stuck_lock()
