"""The report is one self-contained file, begins with the verdict, and never lets a trace inject HTML."""

import json
import re
from collections.abc import Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from checker import report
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
        conjuncts=[Conjunct("fence > last", False, "5", "15", "Take(n = a)"), Conjunct("free", True)],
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


def written(run: LockRun, verdict: Verdict) -> str:
    out = run.path / "report.html"
    report.write_reports(verdict, run.path)
    return out.read_text(encoding="utf-8")


def test_a_report_fetches_nothing(run: LockRun) -> None:
    page = written(run, verdict_of())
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


def test_a_refusal_shows_the_false_condition_with_both_sides_and_the_event(run: LockRun) -> None:
    refused = [refusal_of("door", "a.1.2", "a.1.ndjson")]
    page = written(run, verdict_of(refused=refused))
    row = next(row for row in re.findall(r"<tr.*?</tr>", page, re.S) if "fence &gt; last" in row)
    assert all(f">{value}<" in re.sub(r"\s+", "", row) for value in ("5", "15"))
    assert "a.1.2" in page and "a.1.ndjson:3" in page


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
