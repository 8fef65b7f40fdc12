"""A verdict for people and for machines: text, verdict.json, junit.xml and report.html."""

from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from textwrap import indent
from typing import Final
from xml.etree import ElementTree

import msgspec
from jinja2 import Environment, PackageLoader, StrictUndefined

from checker.history import timeline
from checker.history.history import Fault, History
from checker.history.verdict import Anomaly, Verdict
from checker.terminal import printable
from checker.untrusted import replace_file

VERDICT_FILE: Final = "verdict.json"
REPORT_FILE: Final = "report.html"
JUNIT_FILE: Final = "junit.xml"


def write_reports(verdict: Verdict, history: History, folder: Path) -> None:
    """Write verdict.json, junit.xml and report.html into a folder, which is created if need be. Raises OSError."""
    folder.mkdir(parents=True, exist_ok=True)
    replace_file(folder / VERDICT_FILE, msgspec.json.format(msgspec.json.encode(verdict), indent=1))
    replace_file(folder / JUNIT_FILE, as_junit(verdict))
    replace_file(folder / REPORT_FILE, as_html(verdict, history, "/".join(folder.resolve().parts[-2:])).encode())


def as_text(verdict: Verdict, faults: Sequence[Fault] = ()) -> str:
    """The smallest example of each anomaly with the faults at its time, then the verdict. Safe for a terminal."""
    smallest: dict[str, Anomaly] = {}
    for anomaly in verdict.anomalies:
        smallest.setdefault(anomaly.name, anomaly)
    lines = [_describe(anomaly, faults) for anomaly in smallest.values()]
    lines += [f"not decided: {reason}" for reason in verdict.reasons]
    lines.append(f"{verdict.status} by the model {verdict.model}: {_summary(verdict)}")
    return printable("\n".join(lines))


def as_junit(verdict: Verdict) -> bytes:
    """One test case: a failure if the history is refused, an error if it is undecided."""
    suite = ElementTree.Element("testsuite", name="checker history", tests="1", time=str(verdict.elapsed_s))
    case = ElementTree.SubElement(suite, "testcase", classname="history", name=printable(verdict.model))
    for tag, status in (("failure", "refused"), ("error", "undecided")):
        suite.set(f"{tag}s", str(int(verdict.status == status)))
        if verdict.status == status:
            ElementTree.SubElement(case, tag, message=printable(_summary(verdict))).text = as_text(verdict)
    return bytes(ElementTree.tostring(suite, encoding="utf-8", xml_declaration=True))


def as_html(verdict: Verdict, history: History, title: str) -> str:
    """A self-contained page: each witness on a timeline of its own, then the whole run."""
    templates = Environment(loader=PackageLoader("checker", "report"), autoescape=True, undefined=StrictUndefined)
    suspects = [operation for anomaly in verdict.anomalies for operation in anomaly.witness]
    return templates.get_template("history.html.j2").render(
        title=title,
        verdict=verdict,
        outcomes=_counted(verdict.outcomes),
        found=_counted(verdict.anomaly_counts),
        keys=_counted(_keys(verdict)),
        anomalies=[(anomaly, timeline.draw_witness(anomaly.witness, history.faults)) for anomaly in verdict.anomalies],
        overview=timeline.draw_run(history, suspects),
        faults=history.faults,
        interval=timeline.interval,
    )


def _describe(anomaly: Anomaly, faults: Sequence[Fault]) -> str:
    lines = [anomaly.explanation]
    for each in anomaly.witness:
        lines.append(f"  {timeline.interval(each.invoke_us, each.return_us)}  {timeline.caller(each)}  {each}")
    for fault in timeline.faults_during(anomaly.witness, faults):
        lines.append(f"  {timeline.interval(fault.start_us, fault.end_us)}  fault: {timeline.fault_label(fault)}")
    return anomaly.name + (f" at key {anomaly.key}" if anomaly.key else "") + indent("\n".join(["", *lines, ""]), "  ")


def _summary(verdict: Verdict) -> str:
    parts = [
        _counted(verdict.anomaly_counts),
        verdict.outcomes and f"operations: {_counted(verdict.outcomes)}",
        _keys(verdict) and f"keys: {_counted(_keys(verdict))}",
        f"observations: {verdict.observations:,}; {verdict.elapsed_s:.1f} s",
    ]
    return "; ".join(str(part) for part in parts if part)


def _keys(verdict: Verdict) -> dict[str, int]:
    return Counter(str(status) for key, status in verdict.keys.items() if key)


def _counted(counts: dict[str, int]) -> str:
    return ", ".join(f"{count:,} {name}" for name, count in sorted(counts.items()))
