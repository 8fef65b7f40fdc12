"""The report is one self-contained file, begins with the verdict, and never lets a trace inject HTML."""

import json
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from checker import report
from checker.operations import Fault, History, Operation, Outcome
from checker.report import explorer
from checker.tests.conftest import LockRun
from checker.verdict import (
    HISTORY,
    TRACE,
    Anomaly,
    Check,
    Conjunct,
    RefusedEvent,
    ReplayDetails,
    Setup,
    ShownEvent,
    Verdict,
)

HOSTILE = '<script>alert("door")</script>'


def verdict_of(refused: Sequence[Anomaly] = (), reasons: Sequence[str] = (), events: int = 7) -> Verdict:
    coverage = {"Take": {"all": 2, "mode=patient": 2, "mode=greedy": 0}}
    return Verdict(
        run="a-run",
        checks=[Check(TRACE, list(refused), list(reasons), observations=events)],
        replay=ReplayDetails(spec="lock", traces=1, distinct_states=8, expected_states=8, coverage=coverage),
        stages={"load": 0.1, "total": 0.2},
    )


def refusal_of(key: str, event: str, file: str) -> Anomaly:
    refused = RefusedEvent(
        id=event,
        file=file,
        line=3,
        position=2,
        action="Take",
        conjuncts=[Conjunct("free", True), Conjunct("fence > last", False, "5", "15", place="Lock.tla:17")],
        causes=[event],
        context=[ShownEvent(event, "a", "Take", fields={key: key})],
    )
    return Anomaly("not-a-step", "no action of the spec allows it", key=key, event=refused)


@pytest.fixture
def run(tmp_path: Path) -> LockRun:
    run = LockRun(tmp_path)
    run.turns(3)
    run.write()
    (run.path / "run.json").write_text(
        json.dumps({"schema": 1, "id": "a-run", "nodes": ["a", "b"], "scenario": HOSTILE, "duration_s": 1.0})
    )
    return run


def written(run: LockRun, verdict: Verdict, history: History | None = None) -> str:
    out = run.path / "report.html"
    report.write_reports(verdict, run.path, history=history)
    return out.read_text(encoding="utf-8")


def operation(invoke_us: int, return_us: int | None, outcome: Outcome = "ok", error: str = "") -> Operation:
    return Operation(
        id=invoke_us, client="c", function="get", outcome=outcome, invoke_us=invoke_us, return_us=return_us, error=error
    )


def plotted(page: str, plot: str) -> dict[str, list[tuple[float, float]]]:
    """Return the points of a plot, by outcome."""
    paths = re.findall(rf'<path d="([^"]*)" class="{plot} (\w+)"', page)
    return {name: [(float(x), float(y)) for x, y in re.findall(r"[ML]([\d.]+) ([\d.]+)", d)] for d, name in paths}


def height_of(page: str, label: str) -> float:
    """Return the y coordinate of the line in a plot's scale that has this label."""
    return float(re.findall(rf'y="([\d.]+)" class="axis end">{label}<', page)[0]) - 4


def test_a_report_fetches_nothing(run: LockRun) -> None:
    page = written(run, verdict_of([refusal_of("door", "a.1.2", "a.1.ndjson")]))
    assert "default-src 'none'" in page
    assert re.findall(r"""(?:src|href)\s*=\s*["'](?!#)[^"']*|url\(|@import|<link""", page) == []


@pytest.mark.parametrize(
    ("verdict", "word"),
    [
        (verdict_of(), "Accepted"),
        (verdict_of(refused=[refusal_of("door", "a.1.2", "a.1.ndjson")]), "Refused"),
        (verdict_of(reasons=["there is no Java"]), "Could not check"),
    ],
)
def test_the_first_word_is_the_verdict(run: LockRun, verdict: Verdict, word: str) -> None:
    heading = re.search(r"<h1[^>]*>(.*?)</h1>", written(run, verdict), re.S)
    assert heading is not None and word.lower() in heading[1].lower()


def test_the_timeline_follows_the_verdict_and_its_limits_and_empty_options_are_left_out(run: LockRun) -> None:
    setup = Setup("", {"given": "1", "empty": ""}, 1, {})
    header, rest = written(run, replace(verdict_of(), setup=setup, notes=["healing is off"])).split("</header>")
    assert "Healing is off." in header and rest.lstrip().startswith('<h2 id="timeline">')
    assert "given=1" in rest and "empty=" not in rest


def test_the_report_gives_the_reason_why_a_run_is_unchecked(run: LockRun) -> None:
    assert "there is no Java" in written(run, verdict_of(reasons=["there is no Java"]))


def test_a_refusal_begins_with_the_false_condition_its_place_and_its_values(run: LockRun) -> None:
    page = written(run, verdict_of([refusal_of("door", "a.1.2", "a.1.ndjson")]))
    words = " ".join(re.sub(r"<[^>]*>", " ", page.partition("</header>")[2].partition("</summary>")[2]).split())
    assert words.startswith("False fence &gt; last Lock.tla:17 left 5 right 15") and "a.1.ndjson:3" in words


def test_large_states_shorten_the_window_and_its_first_event_still_has_every_variable() -> None:
    large = "x" * (explorer.WINDOW_BYTES_MAX // 3)
    context = [ShownEvent(str(number), "a", "Take", state={"log": f"{number}{large}"}) for number in range(1, 6)]
    context[0] = replace(context[0], state={"log": "", "owner": "a"})
    window: Any = explorer.embedded(RefusedEvent(id="5", action="Take", position=5, context=context))
    assert [event["id"] for event in window["events"]] == ["3", "4", "5"] and window["refused"] == 2
    assert window["events"][0]["state"] == {"log": f"3{large}", "owner": "a"}


def test_the_latency_plot_keeps_each_outlier_and_outcome_and_merges_equal_dots(run: LockRun) -> None:
    usual = [operation(number * 100, number * 100 + 1000) for number in range(5000)]
    rare = [operation(7, 1_000_007), operation(8, 10_008, "failed"), operation(9, 100_009, "failed", "refused")]
    history = History([*usual, *rare, operation(11, None, "unknown")], [Fault(name="kill", start_us=500_000)])
    page = written(run, verdict_of(), history).partition('id="performance"')[2]
    dots = plotted(page, "latency")
    labels = {"ok": ["1 s", "1 ms"], "declined": ["10 ms"], "failed": ["100 ms"], "unknown": ["no response"]}
    for outcome, expected in labels.items():
        heights = sorted({y for _, y in dots[outcome]})
        assert heights == pytest.approx([height_of(page, label) for label in expected], abs=2)
    assert len(dots["ok"]) < 400 and 'class="shade hue0"><title>kill' in page


def test_the_throughput_plot_has_the_rate_of_responses(run: LockRun) -> None:
    times_us = [*range(500, 1_000_000, 1000), *range(1_000_500, 2_000_000, 2000)]
    history = History([operation(0, 1), *(operation(at_us, at_us + 1) for at_us in times_us[1:])])
    page = written(run, verdict_of(), replace(history, faults=[Fault(name="kill", start_us=0, end_us=2_000_000)]))
    heights = [y for _, y in plotted(page, "throughput")["ok"]]
    assert heights == [height_of(page, "1,000")] * 100 + [height_of(page, "500")] * 100


def test_a_history_without_a_clock_has_no_plots(tmp_path: Path) -> None:
    report.write_reports(verdict_of(), tmp_path, history=History([operation(1, 2), operation(3, 4)]))
    page = (tmp_path / "report.html").read_text()
    assert 'id="timeline"' in page and 'id="performance"' not in page


def test_the_number_of_events_drawn_is_given_in_whole_sentences(run: LockRun) -> None:
    assert re.search(r"Of 1,000,000 events [\d,]+ are drawn\.", written(run, verdict_of(events=1_000_000)))


def test_an_error_of_the_history_is_reported(run: LockRun) -> None:
    anomaly = Anomaly("freshness", "a read went back in time", key="door")
    assert "a read went back in time" in written(run, verdict_of().extended(Check(HISTORY, [anomaly])))


def test_no_text_of_a_run_becomes_markup(run: LockRun) -> None:
    refused = [refusal_of(HOSTILE, "a.1.2", HOSTILE)]
    page = written(run, replace(verdict_of(refused), run=HOSTILE, notes=[HOSTILE], about={HOSTILE: HOSTILE}))
    assert HOSTILE not in page and "&lt;script&gt;" in page


def test_a_report_is_written_even_where_the_run_has_nothing(tmp_path: Path) -> None:
    report.write_reports(verdict_of(reasons=["no traces"]), tmp_path)
    assert "no traces" in (tmp_path / "report.html").read_text()


def test_a_report_of_very_many_refusals_stays_readable(run: LockRun) -> None:
    refused = [refusal_of(f"door-{number}", "a.1.2", "a.1.ndjson") for number in range(500)]
    assert len(written(run, verdict_of(refused=refused))) < 1_000_000
