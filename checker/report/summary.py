"""A verdict in words: the text summary, and JUnit XML. Both are free of control characters."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from textwrap import indent, shorten
from typing import Final
from xml.etree import ElementTree

from checker.history.catalog import describe
from checker.operations import Fault, History, Operation, describe_outcomes
from checker.replay.coverage import ALL
from checker.report.timeline import caller, faults_during, interval
from checker.terminal import Terminal, printable
from checker.verdict import VERDICT_FILE, Anomaly, Check, ReplayDetails, Verdict

LISTED_MAX: Final = 50  # anomalies of one check
ERROR_GROUPS_MAX: Final = 6
DETAIL_CHARACTERS_MAX: Final = 160
CANARY: Final = {True: "refused", False: "NOT REFUSED", None: "not reached"}
_STYLES: Final = {"accepted": "green", "refused": "red", "unchecked": "yellow"}
_VARYING: Final = re.compile(r"\b(?![45]\d\d\b)\w*\d\w*")
"""Words with digits, such as keys, ports and ids; but not the error statuses of HTTP."""


def as_text(verdict: Verdict, history: History | None = None, *, with_coverage: bool = False) -> str:
    """The details first, so that the checks stay on the screen. With a history, its faults and errors are shown."""
    faults = history.faults if history else ()
    width = max((len(check.name) for check in verdict.checks), default=0)
    heading = {"accepted": "accepted", "refused": "REFUSED", "unchecked": "COULD NOT CHECK"}[verdict.status]
    lines = [
        *(f"{name}: {value}" for name, value in verdict.about.items()),
        *(_history_lines(history) if history else ()),
        *(f"\n{text}\n" for check in verdict.checks if (text := _anomalies(check, faults))),
        *(f"could not check: {reason}" for reason in verdict.reasons),
        *(f"note: {note}" for note in notes(verdict)),
        *(_coverage_lines(verdict.replay) if with_coverage else ()),
        *_replay_lines(verdict),
        *verdict.scope.lines(),
        *(f"{check.name:{width}}  {result(check)}" for check in verdict.checks),
        ": ".join(filter(None, (verdict.run, heading, conclusion(verdict)))),
    ]
    return printable("\n".join(lines))


def echo_verdict(verdict: Verdict, history: History | None = None, *, with_coverage: bool = False) -> None:
    """Print `as_text`, with the last line in the colour of the status."""
    details, _, last = as_text(verdict, history, with_coverage=with_coverage).rpartition("\n")
    terminal = Terminal(stderr=False, markup=False)
    terminal.print(details, emoji=False)
    terminal.print(last, style=_STYLES[verdict.status], emoji=False)


def as_junit(verdict: Verdict) -> bytes:
    """One test case for each check: a failure if it is refused, an error if unchecked, skipped if not required."""
    name = printable(verdict.run or "checker")
    suite = ElementTree.Element("testsuite", name=name, time=str(verdict.stages.get("total", 0.0)))
    for check in verdict.checks:
        case = ElementTree.SubElement(suite, "testcase", classname=name, name=printable(check.name))
        if check.status != "accepted":
            tag = "skipped" if not check.is_required else "failure" if check.status == "refused" else "error"
            text = _anomalies(check, ()) or "\n".join(check.reasons)
            ElementTree.SubElement(case, tag, message=printable(result(check))).text = printable(text)
    ElementTree.SubElement(suite, "system-out").text = printable("\n".join(verdict.scope.lines()))
    for attribute, tag in {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}.items():
        suite.set(attribute, str(len(list(suite.iter(tag)))))
    return bytes(ElementTree.tostring(suite, encoding="utf-8", xml_declaration=True))


def conclusion(verdict: Verdict) -> str:
    """What the status means, in a few words."""
    if verdict.status == "accepted":
        return verdict.scope.claim(verdict.replay.spec) if verdict.replay.spec else "no anomaly was found"
    found = [f"{sum(verdict.check(name).anomaly_counts.values()):,} in {name}" for name in verdict.refused_by]
    return f"anomalies: {', '.join(found)}" if found else "there is no verdict on this run"


def result(check: Check) -> str:
    """The status of a check and its numbers, in one line."""
    keys = Counter(str(status) for key, status in check.keys.items() if key)
    parts = (
        f"REFUSED: {_counted(check.anomaly_counts)}" if check.status == "refused" else check.status,
        *(() if check.is_required else check.reasons),
        check.observations and f"observations: {check.observations:,}",
        check.outcomes and f"model: {check.model}",
        keys and f"keys: {_counted(keys)}",
    )
    return "; ".join(str(part) for part in parts if part)


def notes(verdict: Verdict) -> list[str]:
    """The notes of a verdict and of its checks."""
    return [*verdict.notes, *(note for check in verdict.checks for note in check.notes)]


def expectation(replay: ReplayDetails) -> str:
    """What follows the number of distinct states."""
    count = f"{replay.expected_states:,}"
    return f"(at least {count} expected)" if replay.has_branched else f"of {count} expected"


def frequent_errors(operations: Iterable[Operation]) -> list[tuple[int, str]]:
    """The size of each of the largest groups of similar errors, and an example.

    No model checks errors, so a mistake in a client can hide among them.
    """
    groups = defaultdict[str, list[str]](list)
    for each in operations:
        if each.error or each.outcome == "unknown":
            error = f"{each.outcome}: {' '.join(each.error.split()) or 'no response'}"
            groups[_VARYING.sub("", error)].append(error)
    return [(len(errors), errors[0]) for errors in sorted(groups.values(), key=len, reverse=True)[:ERROR_GROUPS_MAX]]


def _history_lines(history: History) -> Iterator[str]:
    yield f"operations: {describe_outcomes(history.operations)}"
    yield from (f"{count:8,}  {example}" for count, example in frequent_errors(history.operations))
    for fault in history.faults:
        during = "" if fault.overlapping is None else f", during {fault.overlapping:,} operations"
        detail = shorten(fault.detail, DETAIL_CHARACTERS_MAX, placeholder=" …")
        yield f"fault: {fault}, {interval(fault.start_us, fault.end_us, digits=1)}{during}: {detail}".removesuffix(": ")


def _anomalies(check: Check, faults: Sequence[Fault]) -> str:
    """Witnesses are long, so only the first of each name is shown."""
    examples: dict[str | int, Anomaly] = {}
    for number, anomaly in enumerate(check.anomalies):
        examples.setdefault(anomaly.name if anomaly.witness else number, anomaly)
    texts = [_anomaly(each, check.model, faults) for each in list(examples.values())[:LISTED_MAX]]
    if left := len(check.anomalies) - len(texts):
        texts.append(f"(and {left:,} more in {VERDICT_FILE})")
    return "\n\n".join(texts)


def _anomaly(anomaly: Anomaly, model: str, faults: Sequence[Fault]) -> str:
    title = anomaly.name + (f" at key {anomaly.key}" if anomaly.key else "")
    if anomaly.event:
        return anomaly.explanation
    if anomaly.script:  # all of it can be pasted into a shell
        return "\n".join((indent(f"{title}: {anomaly.explanation}", "# "), *anomaly.script))
    if not anomaly.witness:
        return f"{title}: {anomaly.explanation}"
    lines = [anomaly.explanation]
    for each in anomaly.witness:
        lines.append(f"  {interval(each.invoke_us, each.return_us)}  {caller(each)}  {describe(model, each)}")
    for fault in faults_during(anomaly.witness, faults):
        lines.append(f"  {interval(fault.start_us, fault.end_us)}  fault: {fault}")
    return f"{title}\n" + indent("\n".join(lines), "  ")


def _coverage_lines(replay: ReplayDetails) -> Iterator[str]:
    width = max(map(len, ["action", *replay.coverage]))
    if replay.coverage:
        yield f"{'action':{width}}  accepted  never taken"
    for action, branches in replay.coverage.items():
        missing = [branch for branch, count in branches.items() if count == 0] if branches[ALL] else ["all of it"]
        yield "  ".join((f"{action:{width}}", f"{branches[ALL]:8,}", *missing))


def _replay_lines(verdict: Verdict) -> Iterator[str]:
    replay = verdict.replay
    if replay.expected_states:
        yield (
            f"{verdict.events:,} events in {replay.traces:,} traces; {replay.distinct_states:,} distinct states "
            f"{expectation(replay)}; canary {CANARY[replay.canary]}; "
            f"chance of a collision {replay.collision or 'unknown'}"
        )
    if verdict.stages:
        yield "seconds: " + "  ".join(f"{name} {seconds:.1f}" for name, seconds in verdict.stages.items())


def _counted(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{count:,} {name}" for name, count in sorted(counts.items()))
