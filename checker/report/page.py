"""Fills the template of the HTML report. Its header should be understood in ten seconds."""

from collections.abc import Iterator
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from checker.history.catalog import describe
from checker.operations import History, Operation, describe_outcomes
from checker.replay.coverage import ALL
from checker.report import explorer, performance, sequence, summary
from checker.report.evidence import Evidence
from checker.report.timeline import Timeline, interval
from checker.support.terminal import one_line
from checker.verdict import RUN, TRACE, Verdict

if TYPE_CHECKING:
    from jinja2 import Environment

SHOWN_MAX: Final = 20  # anomalies of one check
PROMISES: Final = {
    TRACE: "The spec allows every event that the nodes recorded.",
    RUN: "The run tested what it was meant to, nothing else went wrong, and its records agree.",
}
"""The meaning of the checks that state no promise of their own."""


class Figure(NamedTuple):
    """A labelled number in the report's header. `beside` is smaller text after it, and `tone` is a CSS class."""

    name: str
    value: str
    beside: str = ""
    tone: str = ""


def templates() -> "Environment":
    """Return a Jinja environment that loads this package's templates and escapes HTML."""
    from jinja2 import Environment, PackageLoader, StrictUndefined  # slow to import, and most commands need no page

    loader = PackageLoader("checker", "report")
    environment = Environment(loader=loader, autoescape=True, undefined=StrictUndefined, trim_blocks=True)
    environment.policies["json.dumps_kwargs"] = {}  # the default would sort the fields of events
    return environment


def as_html(verdict: Verdict, evidence: Evidence) -> str:
    """Return the report of a run as one self-contained HTML page."""
    in_words, started_ms = partial(_in_words, verdict.model), evidence.run.started_ms
    started = datetime.fromtimestamp(started_ms / 1000, UTC).strftime("%-d %B %Y, %H:%M UTC") if started_ms else ""
    shared = {"verdict": verdict, "started": started, "summary": summary, "number": "{:,}".format, "PROMISES": PROMISES}
    if verdict.coverage:
        return templates().get_template("application.html.j2").render(shared, sequence=sequence)
    timeline = Timeline(evidence, in_words)
    return (
        templates()
        .get_template("report.html.j2")
        .render(
            shared,
            evidence=evidence,
            figures=list(_figures(verdict, evidence.history)),
            timeline=timeline,
            overview=timeline.draw_run([each for check in verdict.checks for each in check.anomalies[:SHOWN_MAX]]),
            describe=in_words,
            explorer=explorer,
            OUTCOMES=performance.OUTCOMES,
            interval=interval,
            ALL=ALL,
            SHOWN_MAX=SHOWN_MAX,
        )
    )


def _in_words(model: str, operation: Operation) -> str:
    return one_line(describe(model, operation))


def _figures(verdict: Verdict, history: History) -> Iterator[Figure]:
    if history.operations:
        yield Figure(
            "operations sent by clients", f"{len(history.operations):,}", describe_outcomes(history.operations)
        )
    if history.faults:
        effective, injected = sum(fault.took_effect for fault in history.faults), len(history.faults)
        tone = "" if effective == injected else "unsure"
        yield Figure("faults that took effect", str(effective), f"of {injected} injected", tone)
    if verdict.events:
        checked = verdict.events - sum(each.unchecked_events for each in verdict.known)
        checked -= sum(each.unchecked_events for each in verdict.refused_events)
        yield Figure("events checked" if verdict.check(TRACE).is_of_logs else "node events checked", f"{checked:,}")
    if verdict.status != "unchecked":
        anomalies = sum(sum(check.anomaly_counts.values()) for check in verdict.required)
        yield Figure(
            "new anomalies" if verdict.known else "anomalies found",
            f"{anomalies:,}",
            tone="bad" if anomalies else "good",
        )
