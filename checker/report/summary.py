"""Renders a verdict as text for the terminal, and as JUnit XML. Both are free of control characters."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from textwrap import fill, indent, shorten
from typing import Final
from xml.etree import ElementTree

from msgspec.structs import replace

from checker.history.catalog import describe
from checker.operations import Fault, History, Operation, describe_outcomes
from checker.replay.coverage import ALL
from checker.report import sequence
from checker.report.timeline import caller, faults_during, interval
from checker.run.run_file import RunFile
from checker.support.terminal import Terminal, printable
from checker.verdict import (
    COMPATIBILITY,
    HISTORY,
    RUN,
    TRACE,
    VERDICT_FILE,
    Anomaly,
    Check,
    KnownAnomalies,
    ReplayDetails,
    Status,
    Verdict,
)
from checker.verdict.identity import NOT_RECOVERED
from checker.verdict.scope import counted

LISTED_MAX: Final = 50  # anomalies of one check
ERROR_GROUPS_MAX: Final = 6
DETAIL_CHARACTERS_MAX: Final = 160
FAULTS_LISTED_MAX: Final = 6
LABEL_COLUMNS: Final = 11
OUTCOMES: Final[Mapping[Status, str]] = {"accepted": "held", "refused": "BROKEN", "unchecked": "not checked"}
"""The words for the status of one check. They differ from the verdict's, so that nobody confuses the two."""
NO_NEW_FINDING: Final = "NO NEW FINDING"
_STATUSES: Final[Mapping[Status, str]] = {"accepted": "accepted", "refused": "REFUSED", "unchecked": "unchecked"}
_HEADINGS: Final = {"accepted": "ACCEPTED", "refused": "REFUSED", "unchecked": "COULD NOT CHECK"}
_SUBJECTS: Final = {TRACE: "the nodes' traces", HISTORY: "the clients' history", RUN: "the run itself"}
_BACKENDS: Final = {"docker": " in containers", "sim": " in the simulator"}
_SELF_TESTS: Final = {True: "refused, as it must be", False: "NOT REFUSED", None: "not replayed"}
_STYLES: Final = {"accepted": "green", "refused": "red", "unchecked": "yellow"}
_VARYING: Final = re.compile(r"\b(?![45]\d\d\b)\w*\d\w*")
"""A pattern for words with digits, such as keys, ports and ids, other than HTTP error statuses."""


def as_text(
    verdict: Verdict,
    history: History | None = None,
    run: RunFile | None = None,
    report: Path | None = None,
    *,
    is_verbose: bool = False,
    columns: int | None = None,
) -> str:
    """Return the explanation of each anomaly, followed by a summary of labelled lines that ends with the verdict.

    Args:
        history: The clients' operations and the injected faults. Without it, the summary omits both.
        run: The content of run.json, which says what was run.
        report: The path of the HTML report, if one was written.
        is_verbose: Whether to begin with the details: timings, coverage, the version of TLC and lists of fields.
        columns: The width at which the summary is wrapped, or None for whole lines.
    """
    if verdict.coverage:  # the run's nodes are only the store, and its history mixes unrelated trials
        history = run = None
    rows = {
        **_run_rows(verdict, run or RunFile()),
        **(_history_rows(history) if history else {}),
        "read": "\n".join(verdict.inputs.lines()),
        "checked": "\n".join(checked(verdict)),
        **verdict.scope.formulas(),
        "findings": "\n".join(map(str, list(verdict.findings)[:LISTED_MAX])),
        "known": "\n".join(map(known_line, verdict.known)),
        "limits": "\n".join(limits(verdict)),
        "report": str(report or ""),
    }
    summary = [summary_line(label, text, columns) for label, text in rows.items() if text]
    last = f"{heading(verdict)}: {conclusion(verdict)}"
    paragraphs = [
        "\n".join(_verbose_lines(verdict, history)) if is_verbose else "",
        *(_anomalies(check, history.faults if history else ()) for check in verdict.checks),
        "\n".join(_promise_lines(verdict)),
        "\n".join(f"could not check: {reason}" for reason in verdict.reasons),
        "\n".join([*summary, summary_line("verdict", last)]),
    ]
    return printable("\n\n".join(filter(None, paragraphs)))


def echo_verdict(
    verdict: Verdict,
    history: History | None = None,
    run: RunFile | None = None,
    report: Path | None = None,
    *,
    is_verbose: bool = False,
) -> None:
    """Print the result of `as_text`. On a terminal, the summary is wrapped and the verdict is coloured."""
    terminal = Terminal(stderr=False, markup=False)
    columns = terminal.width if terminal.is_terminal else None
    above, _, last = as_text(verdict, history, run, report, is_verbose=is_verbose, columns=columns).rpartition("\n")
    terminal.print(above, emoji=False)
    terminal.print(last, style=_STYLES[verdict.status], emoji=False)


def summary_line(label: str, text: str, columns: int | None = None) -> str:
    """Return a label with its text beside it. The text may have several lines, and is wrapped if `columns` is given."""
    lines = text.split("\n")
    if columns:
        width = max(columns - LABEL_COLUMNS, 1)
        lines = [fill(line, width, break_long_words=False, break_on_hyphens=False) for line in lines]
    return label.ljust(LABEL_COLUMNS) + "\n".join(lines).replace("\n", "\n" + " " * LABEL_COLUMNS)


def as_junit(verdict: Verdict) -> bytes:
    """Return a verdict as JUnit XML, with one test case for each check.

    A refused check is a failure, and an unchecked one is an error. Either is marked as skipped instead if the check is
    not required.
    """
    name = printable(verdict.about.get("application", "") if verdict.coverage else verdict.run) or "checker"
    suite = ElementTree.Element("testsuite", name=name, time=str(verdict.stages.get("total", 0.0)))
    if coverage := verdict.coverage:
        properties = ElementTree.SubElement(suite, "properties")
        for key, value in {"coverage": coverage.summary(), "seed": coverage.seed, **coverage.counts()}.items():
            ElementTree.SubElement(properties, "property", name=key, value=str(value))
    for check in verdict.checks:
        case = ElementTree.SubElement(suite, "testcase", classname=name, name=printable(check.name))
        if check.status == "accepted" and check.known:
            ElementTree.SubElement(case, "skipped", message=printable("; ".join(map(known_line, check.known))))
        elif check.status != "accepted":
            tag = "skipped" if not check.is_required else "failure" if check.status == "refused" else "error"
            text = _anomalies(check, ()) or "\n".join(check.reasons)
            ElementTree.SubElement(case, tag, message=printable(result(check))).text = printable(text)
    lines = [*([coverage.summary()] if coverage else []), *verdict.inputs.lines()]
    lines += [*map(": ".join, verdict.scope.formulas().items()), *verdict.scope.lines()]
    ElementTree.SubElement(suite, "system-out").text = printable("\n".join(lines))
    for attribute, tag in {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}.items():
        suite.set(attribute, str(len(list(suite.iter(tag)))))
    return bytes(ElementTree.tostring(suite, encoding="utf-8", xml_declaration=True))


def heading(verdict: Verdict) -> str:
    """Return the words that begin a verdict's last line. A run with a known finding is never called accepted."""
    return NO_NEW_FINDING if verdict.status == "accepted" and verdict.known else _HEADINGS[verdict.status]


def known_line(known: KnownAnomalies) -> str:
    """Return a line with a known finding's identity, the number of its anomalies, and the reason for tolerating it."""
    return f"{known.identity} ({counted(known.count, 'time')}): {known.reason}"


def known_clause(known: Sequence[KnownAnomalies], events: int) -> str:
    """Return how many known findings have matched and how many of all `events` they hid, or "" if none has matched."""
    text = f"{counted(len(known), 'known finding')} matched" if known else ""
    if any(each.identity.action for each in known):
        text += f", and left {sum(each.unchecked_events for each in known):,} of {counted(events, 'event')} unchecked"
    if ended := sum(each.count for each in known if each.identity.anomaly.startswith(NOT_RECOVERED)):
        text += f"; {counted(ended, 'run')} ended before all final reads"
    return text


def conclusion(verdict: Verdict) -> str:
    """Return the reason for a verdict's status in a few words, such as "3 anomalies in the nodes' traces"."""
    known = known_clause(verdict.known, verdict.events)
    if verdict.coverage:
        found = counted(len(verdict.anomalies), "new finding" if known else "finding") if verdict.anomalies else ""
        outcome = found or ("" if known else "no finding" if verdict.status == "accepted" else "no confirmed finding")
        return "; ".join(filter(None, (outcome, known, verdict.coverage.summary())))
    if verdict.status == "accepted" and known:
        return known
    if verdict.status == "accepted" and verdict.recorded_status not in (None, "accepted"):
        return f"these checks passed, but the run's own {VERDICT_FILE} says {verdict.recorded_status}"
    if verdict.status == "accepted":
        return "every check passed" if verdict.required == verdict.checks else "every required check passed"
    subjects = _SUBJECTS | ({TRACE: "the logs"} if verdict.check(TRACE).is_of_logs else {})
    parts = [f"{_found(verdict.check(name))} in {subjects.get(name, name)}" for name in verdict.refused_by]
    return "; ".join(filter(None, (", ".join(parts) or "there is no verdict on this run", known)))


def checked(verdict: Verdict) -> Iterator[str]:
    """Yield a sentence each on the traces, the history and any further checks, if they have reached a result."""
    trace, history = verdict.check(TRACE), verdict.check(HISTORY)
    if trace.status != "unchecked" and verdict.replay.spec:
        specs, events = spec_names(verdict.replay), counted(verdict.events, "event")
        if trace.known:
            yield f"TLC checked the traces against {specs} only as far as the first refused event of each."
        elif verdict.status == "accepted":
            yield _sentence(f"{verdict.scope.claim(specs)}: TLC replayed {events}")
        else:
            behind = sum(each.unchecked_events for each in verdict.refused_events)
            reached = f"{verdict.events - behind:,} of " if behind else ""
            yield f"TLC checked {reached}{events} against {specs}, and found {_found(trace)}."
        yield from (_sentence(spec.coverage()) for spec in verdict.scope.specs if spec.actions)
    if history.status != "unchecked":
        model = f'the consistency model "{history.model}"' if history.model else "its consistency model"
        yield f"The clients' history {'violates' if history.anomaly_counts or history.known else 'satisfies'} {model}."
    elif decided := sum(status != "unchecked" for status in history.keys.values()):
        yield f"The clients' history was checked for {decided:,} of {counted(len(history.keys), 'key')}."
    if outcomes := Counter(_word(check, OUTCOMES).lower() for check in _promises(verdict)):
        noun = "promise" if history.status == "unchecked" else "further promise"
        yield f"{counted(outcomes.total(), noun)}: {_counted(outcomes)}."


def limits(verdict: Verdict) -> Iterator[str]:
    """Yield a sentence for each limit of what a verdict proves."""
    yield from map(_sentence, verdict.limits)
    if ignored := [check.name for check in verdict.checks if not check.is_required and check.status != "accepted"]:
        yield f"These promises were not seen to hold, and do not count for the verdict: {', '.join(ignored)}."


def spec_names(replay: ReplayDetails) -> str:
    """Return the specs of a replay in words, such as `the TLA+ specs "cache" and "pages"`."""
    *others, last = (f'"{name}"' for name in replay.spec.split(" and "))
    return f"the TLA+ specs {', '.join(others)} and {last}" if others else f"the TLA+ spec {last}"


def result(check: Check, words: Mapping[Status, str] = _STATUSES) -> str:
    """Return one line with a check's status and counts. `words` has the word to print for each status."""
    keys = Counter(words[status].lower() for key, status in check.keys.items() if key)
    parts = (
        _word(check, words) + (f": {_counted(check.anomaly_counts)}" if check.anomaly_counts else ""),
        *(() if check.is_required else check.reasons),
        check.observations and f"observations: {check.observations:,}",
        check.outcomes and f"model: {check.model}",
        keys and f"{'logs' if check.is_of_logs else 'keys'}: {_counted(keys)}",
    )
    return "; ".join(str(part) for part in parts if part)


def details(verdict: Verdict) -> Iterator[str]:
    """Yield the lines that an expert needs to audit a verdict: the counts of states, the self-test and the scope."""
    yield from (f"note: {note}" for note in verdict.details)
    yield from (f"note: {note}" for check in verdict.checks for note in check.details)
    replay = verdict.replay
    if replay.expected_states:
        expected = f"{'at least ' if replay.has_branched else ''}{replay.expected_states:,} expected"
        yield f"TLC found {replay.distinct_states:,} distinct states ({expected}) in {counted(replay.traces, 'trace')}"
        yield f"self-test: a trace that was corrupted on purpose was {_SELF_TESTS[replay.canary]}"
        yield f"probability that TLC took two different states for the same: {replay.collision or 'unknown'}"
    yield from verdict.scope.lines()


def frequent_errors(operations: Iterable[Operation]) -> list[tuple[int, str]]:
    """Group the clients' errors by similar text, and return the size and an example of the largest groups.

    No model checks errors, so a mistake in a client can hide among them.
    """
    groups = defaultdict[str, list[str]](list)
    for each in operations:
        if each.error or each.outcome == "unknown":
            error = f"{each.outcome}: {' '.join(each.error.split()) or 'no response'}"
            groups[_VARYING.sub("", error)[:DETAIL_CHARACTERS_MAX]].append(error)
    return [(len(errors), errors[0]) for errors in sorted(groups.values(), key=len, reverse=True)[:ERROR_GROUPS_MAX]]


def _word(check: Check, words: Mapping[Status, str]) -> str:
    return "broken in a known way" if check.status == "accepted" and check.known else words[check.status]


def _run_rows(verdict: Verdict, run: RunFile) -> dict[str, str]:
    parts = (
        f"scenario {run.scenario}" if run.scenario else verdict.run,
        "" if run.seed is None else f"seed {run.seed}",
        counted(len(run.nodes), "node") + _BACKENDS.get(run.backend, "") if run.nodes else "",
        f"{round(run.duration_s, 1):g} s of load" if run.duration_s else "",
    )
    return {
        "run": ", ".join(filter(None, parts)),
        "setup": ", ".join(f"{name}={value}" for name, value in verdict.about.items() if value),
        "mutants": f"{', '.join(run.mutants)}: broken on purpose" if run.mutants else "",
    }


def _history_rows(history: History) -> dict[str, str]:
    if not history.operations and not history.faults:
        return {}
    names = list(map(str, history.faults))
    if len(set(names)) > FAULTS_LISTED_MAX:
        names = [str(replace(fault, nodes=(), links=())) for fault in history.faults]
    faults = (name if count == 1 else f"{name} ({count:,} times)" for name, count in Counter(names).items())
    return {
        "faults": ", ".join(faults) or "none recorded",
        "operations": describe_outcomes(history.operations),
        "errors": "; ".join(
            f"{count:,} {example[:DETAIL_CHARACTERS_MAX]}{'…' * (len(example) > DETAIL_CHARACTERS_MAX)}"
            for count, example in frequent_errors(history.operations)
        ),
    }


def _promises(verdict: Verdict) -> list[Check]:
    """Return the checks other than the usual three, such as those of a conformance test."""
    return [check for check in verdict.checks if check.name not in (*_SUBJECTS, COMPATIBILITY)]


def _promise_lines(verdict: Verdict) -> Iterator[str]:
    width = max((len(check.name) for check in _promises(verdict)), default=0)
    return (f"{check.name:{width}}  {result(check, OUTCOMES)}" for check in _promises(verdict))


def _verbose_lines(verdict: Verdict, history: History | None) -> Iterator[str]:
    yield from _fault_lines(history.faults if history else ())
    yield from _coverage_lines(verdict.replay)
    yield from details(verdict)
    yield from (f"check {each.name}: {result(each, OUTCOMES)}" for each in verdict.checks if each.name in _SUBJECTS)
    if verdict.stages:
        yield "seconds: " + "  ".join(f"{name} {seconds:.1f}" for name, seconds in verdict.stages.items())


def _fault_lines(faults: Sequence[Fault]) -> Iterator[str]:
    for fault in faults:
        during = "" if fault.overlapping is None else f", during {counted(fault.overlapping, 'operation')}"
        detail = shorten(fault.detail, DETAIL_CHARACTERS_MAX, placeholder=" …")
        yield f"fault: {fault}, {interval(fault.start_us, fault.end_us, digits=1)}{during}: {detail}".removesuffix(": ")


def _anomalies(check: Check, faults: Sequence[Fault]) -> str:
    """Return the explanations of a check's anomalies, or "" if it has none.

    Lists of operations are long, so among the anomalies that have one, only the first of each name is shown. Every
    finding is shown.
    """
    examples: dict[str | int, Anomaly] = {}
    for number, anomaly in enumerate(check.anomalies):
        examples.setdefault(anomaly.name if anomaly.witness and not anomaly.finding else number, anomaly)
    texts = [_anomaly(each, check.model, faults) for each in list(examples.values())[:LISTED_MAX]]
    if left := len(check.anomalies) - len(texts):
        texts.append(f"(and {left:,} more in {VERDICT_FILE})")
    return "\n\n".join(texts)


def _anomaly(anomaly: Anomaly, model: str, faults: Sequence[Fault]) -> str:
    title = anomaly.name + (f" at key {anomaly.key}" if anomaly.key else "")
    if finding := anomaly.finding:
        facts = "\n".join(summary_line(label, text) for label, text in sequence.facts(finding).items())
        return f"{title}: {anomaly.explanation}\n\n{sequence.as_text(finding)}\n\n{facts}"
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
        yield f"{'action':{width}}    events  never taken"
    for action, branches in replay.coverage.items():
        missing = [branch for branch, count in branches.items() if count == 0] if branches[ALL] else ["all of it"]
        yield "  ".join((f"{action:{width}}", f"{branches[ALL]:8,}", *missing))


def _found(check: Check) -> str:
    return counted(sum(check.anomaly_counts.values()), "anomaly", "anomalies")


def _sentence(text: str) -> str:
    """Add a full stop, and capitalise the first word unless it looks like a name, such as `n1` or `run.json`."""
    is_word = text.partition(" ")[0].isalpha()
    return (text[0].upper() + text[1:] if is_word else text).removesuffix(".") + "."


def _counted(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{count:,} {name}" for name, count in sorted(counts.items()))
