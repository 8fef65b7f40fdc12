"""The result of a search: its runs grouped by finding, the sum of their coverage, and the verdict on all of them."""

from collections.abc import Iterator, Mapping
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Final, TypeVar

import msgspec
from msgspec.structs import replace

from checker.replay.coverage import ALL, never_taken
from checker.report import JUNIT_FILE, REPORT_FILE, as_junit
from checker.report.summary import heading, known_clause, summary_line
from checker.support.terminal import printable
from checker.support.untrusted import replace_file
from checker.verdict import TRACE, Anomaly, Check, KnownAnomalies, Status, Verdict
from checker.verdict.identity import Identity, gist
from checker.verdict.scope import GUESSED, Scope, counted
from tracegen.search.strategy import ChangeCoverage, Outcome, Result

K = TypeVar("K")
SEARCH_FILE: Final = "search.json"
KEPT_MAX: Final = 3
"""The number of run directories that are kept for each finding, and for each reason for a missing verdict."""
LISTED_MAX: Final = 12
EXPLANATION_LINES_MAX: Final = 16


class RunGroup(msgspec.Struct, kw_only=True):
    """The runs that have something in common, such as a note.

    Attributes:
        text: What the first of these runs has reported.
        kept: The names of the first few runs.
    """

    text: str
    runs: int = 0
    kept: list[str] = []

    def add(self, name: str) -> bool:
        """Count the run with this name, and return whether it is among the first few."""
        self.runs += 1
        self.kept = [*self.kept, name][:KEPT_MAX]
        return name in self.kept


class SearchFinding(RunGroup, kw_only=True):
    """The runs that have a finding with the same identity. `text` is its explanation in the first of them.

    Attributes:
        found_s: The time from the start of the search until the first of these runs had been checked.
        reason: The reason in the file of known findings, or "" for a new finding.
        unchecked_events: The number of trace events that were not checked behind a known finding.
        cause: The `Outcome.cause` of the first run of a new finding.
        test: The file that repeats the first run of a new finding, or "" if there is none.
        no_test: The reason why a new finding has no test, or "" if it has one.
        shrunk: A sentence on how far that file was shrunk, or "" if that was not tried.
    """

    identity: Identity
    found_s: float
    reason: str = ""
    unchecked_events: int = 0
    cause: str = ""
    test: str = ""
    no_test: str = ""
    shrink_command: str = ""
    shrunk: str = ""


class SearchReport(msgspec.Struct, kw_only=True):
    """The content of search.json.

    Attributes:
        status: The status of `verdict` when the report was written.
        unfinished: The reason why the search has not reached its end, or "" if it has.
        results: The number of runs by their `Result`.
        refused: The names of all runs that have a new finding.
        saved: The number of saved scenarios. `saved_left` names those that have not been run.
        unmatched: The entries in the file of known findings that no run has matched.
        errors: The runs that could not be checked, by the gist of the reason.
        limits: The runs whose verdicts have a limit, by its gist.
        faults: The number of faults that took effect, by kind.
        coverage: The number of accepted events in all runs, by kind and then by branch.
        actions: Whether an accepted trace is known to have taken each action in the spec's next-state relation.
        required_actions: The actions that some run must take, from the command line and from the runs' manifests.
        kept: The names of the runs without a new finding that were kept on request.
        details, gaps, change: The fields of the strategy's `Summary`.
    """

    status: Status = "unchecked"
    unfinished: str = "the search has not ended"
    system: str
    first_seed: int
    directory: str
    seconds: float = 0.0
    cpu_s: float = 0.0
    results: dict[Result, int] = {}
    refused: list[str] = []
    saved: int = 0
    saved_left: list[str] = []
    findings: list[SearchFinding] = []
    unmatched: list[Identity] = []
    errors: dict[str, RunGroup] = {}
    limits: dict[str, RunGroup] = {}
    faults: dict[str, int] = {}
    events: int = 0
    coverage: dict[str, dict[str, int]] = {}
    actions: dict[str, bool] = {}
    required_actions: list[str] = []
    kept: list[str] = []
    scope: Scope = msgspec.field(default_factory=Scope)
    details: dict[str, dict[str, float]] = {}
    gaps: list[str] = []
    change: ChangeCoverage | None = None

    @property
    def runs(self) -> int:
        return sum(self.results.values())

    @property
    def new_findings(self) -> list[SearchFinding]:
        """The findings that the file of known findings does not list, in the order in which they were found."""
        return [each for each in self.findings if not each.reason]

    def add(self, outcome: Outcome) -> bool:
        """Count a run, and return whether the report refers to its directory, which must then be kept."""
        verdict = outcome.verdict
        self.cpu_s = round(self.cpu_s + outcome.cpu_s, 2)
        self.saved_left = [name for name in self.saved_left if name != outcome.name]
        _add_counts(self.results, {outcome.result: 1})
        if outcome.result == "refused":
            self.refused.append(outcome.name)
        _add_counts(self.faults, outcome.faults)
        self._add_coverage(verdict)
        self.required_actions = list(dict.fromkeys((*self.required_actions, *verdict.required_actions)))
        for key, limit in {gist(each): each for each in verdict.limits}.items():
            self.limits.setdefault(key, RunGroup(text=limit.partition("\n")[0])).add(outcome.name)
        groups: list[RunGroup] = [self._finding(example, cause=outcome.cause) for example in verdict.findings.values()]
        for known in verdict.known:
            groups.append(finding := self._finding(known.example, known.reason))
            finding.unchecked_events += known.unchecked_events
            self.unmatched = [each for each in self.unmatched if each != known.identity]
        if outcome.result == "unchecked":
            reason = "; ".join(verdict.reasons)
            groups.append(self.errors.setdefault(gist(reason), RunGroup(text=reason)))
        return sum(group.add(outcome.name) for group in groups) > 0

    def never_reached(self) -> list[str]:
        """Return the kinds of events and their branches that no run has reached, and then other such actions."""
        actions = (name for name, is_taken in self.actions.items() if not is_taken and name not in self.coverage)
        return [*never_taken(self.coverage), *actions]

    def verdict(self) -> Verdict:
        """Return the verdict on the whole search. It has a check for each finding, and one for the search itself."""
        checks = [Check("search", reasons=list(self._reasons()))]
        for each in self.findings:
            anomaly = Anomaly(each.identity.anomaly or each.identity.action, self._described(each))
            known = KnownAnomalies(each.identity, each.reason, each.runs, each.unchecked_events, anomaly)
            checks.append(
                Check(str(each.identity), known=[known]) if each.reason else Check(str(each.identity), [anomaly])
            )
        return Verdict(run=self.directory, checks=checks, scope=self.scope, stages={"total": self.seconds})

    def write(self) -> None:
        """Write search.json and junit.xml into the directory of the search."""
        verdict = self.verdict()
        self.status = verdict.status
        replace_file(Path(self.directory, SEARCH_FILE), msgspec.json.format(msgspec.json.encode(self), indent=1))
        replace_file(Path(self.directory, JUNIT_FILE), as_junit(verdict))

    def as_text(self) -> str:
        """Return each finding and each error, followed by a summary of labelled lines that ends with the verdict."""
        errors = [
            f"could not check {counted(each.runs, 'run')}, such as {Path(self.directory, each.kept[0])}: {each.text}"
            for each in self.errors.values()
        ]
        lines = [f"{name}: {_counts(row)}" for name, row in self.details.items() if _counts(row)]
        not_run = ", ".join(name for name, row in self.details.items() if not _counts(row))
        details = "\n".join([*lines, *([f"not run: {not_run}"] if not_run else [])])
        saved = f"; {counted(self.saved - len(self.saved_left), 'saved scenario')} among them" if self.saved else ""
        rows = {
            "search": f"{self.system}, first seed {self.first_seed}, {self.seconds:.0f} s, {self.cpu_s:.0f} s of CPU",
            "runs": _counts(self.results) + saved,
            "refused": ", ".join(_first(self.refused, LISTED_MAX)),
            "faults": _counts(self.faults) or ("none took effect" if self.faults else ""),
            "coverage": self._coverage_text(),
            "limits": "\n".join(self._limit_lines()),
            "change": "\n".join(_change_lines(self.change)) if self.change else "",
            "kept": f"{counted(len(self.kept), 'passing run')} in {self.directory}" if self.kept else "",
            "report": str(Path(self.directory, SEARCH_FILE)),
            "verdict": self._last_line(),
        }
        summary = "\n".join(summary_line(label, text) for label, text in rows.items() if text)
        return printable("\n\n".join(filter(None, [*map(self._described, self.findings), *errors, details, summary])))

    def _finding(self, example: Anomaly, reason: str = "", cause: str = "") -> SearchFinding:
        for each in self.findings:
            if (each.identity, each.reason) == (example.identity, reason):
                return each
        new = SearchFinding(
            text=example.explanation, identity=example.identity, found_s=self.seconds, reason=reason, cause=cause
        )
        self.findings.append(new)
        return new

    def _add_coverage(self, verdict: Verdict) -> None:
        if verdict.check(TRACE).reasons:  # TLC may not have seen these events
            return
        self.events += verdict.events
        for kind, branches in verdict.replay.coverage.items():
            _add_counts(self.coverage.setdefault(kind, {}), branches)
        for name, is_taken in (pair for spec in verdict.scope.specs for pair in spec.actions.items()):
            self.actions[name] = self.actions.get(name, False) or bool(is_taken)
        specs = {spec.name: spec for spec in self.scope.specs}
        for spec in verdict.scope.specs:
            first = specs.setdefault(spec.name, spec)
            specs[spec.name] = replace(first, actions=_taken_in_either(first.actions, spec.actions))
        self.scope = Scope(list(dict.fromkeys((*self.scope.tlc, *verdict.scope.tlc))), list(specs.values()))

    def _reasons(self) -> Iterator[str]:
        """Yield each reason why the search cannot succeed, even without a new finding."""
        if self.unfinished:
            yield self.unfinished.partition("\n")[0]
        if self.results.keys() <= {"unchecked", "inadequate"}:
            yield "no run could be checked"
        elif unchecked := self.results.get("unchecked"):
            yield f"{counted(unchecked, 'run')} could not be checked"
        if self.saved_left:
            yield f"{counted(len(self.saved_left), 'saved scenario')} did not run"
        yield from self.scope.unmet(self.required_actions, "the search")

    def _described(self, finding: SearchFinding) -> str:
        run, lines = Path(self.directory, finding.kept[0]), finding.text.splitlines()
        rows = {
            "known" if finding.reason else "finding": str(finding.identity),
            "runs": f"{finding.runs} of {self.runs}, the first after {finding.found_s:.0f} s",
            "reason": finding.reason,
            "cause": finding.cause,
            "example": "" if finding.reason else "\n".join(_first(lines, EXPLANATION_LINES_MAX)),
            "report": next((str(path) for path in (run / REPORT_FILE, run) if path.exists()), ""),
            "test": finding.test,
            "no test": finding.no_test,
            "shrink": finding.shrunk or finding.shrink_command,
        }
        return "\n".join(summary_line(label, text) for label, text in rows.items() if text)

    def _coverage_text(self) -> str:
        if not self.coverage:
            return ""
        accepted = sum(row[ALL] for row in self.coverage.values())
        guessed = {name for spec in self.scope.specs for name, why in spec.not_checked.items() if why == GUESSED}
        missed: dict[str, list[str]] = {}
        for name in self.never_reached():
            missed.setdefault("at most guessed" if name in guessed else "never reached", []).append(name)
        lists = (f"{title}: {', '.join(_first(names, 4 * LISTED_MAX))}" for title, names in missed.items())
        reached = "; ".join(lists) or "every kind of event and every branch was reached"
        if not self.actions:
            reached += "; the spec may have further actions, which were not counted"
        return f"TLC accepted {accepted:,} of {counted(self.events, 'event')}; {reached}"

    def _limit_lines(self) -> Iterator[str]:
        if missing := [kind for kind, count in self.faults.items() if not count]:
            yield f"no run had these faults: {', '.join(missing)}"
        yield from (f"no run matched the known finding {each}" for each in self.unmatched)
        groups = sorted(self.limits.values(), key=lambda each: -each.runs)
        yield from _first([f"{counted(each.runs, 'run')}: {each.text}" for each in groups], LISTED_MAX)

    def _last_line(self) -> str:
        verdict, runs = self.verdict(), counted(self.runs, "run")
        inadequate = self.results.get("inadequate")
        found = {
            "refused": f"{counted(len(self.new_findings), 'new finding')} in {self.results.get('refused')} of {runs}",
            "accepted": f"{runs} ended" if verdict.known else f"no finding in {runs}",
            "unchecked": f"{runs} ended",
        }
        parts = (
            found[verdict.status],
            known_clause(verdict.known, self.events),
            f"{counted(inadequate, 'run')} tested too little to count" if inadequate else "",
            self.change.clause() if self.change else "",
            *self.gaps,
            *verdict.reasons,
        )
        return f"{heading(verdict)}: {'; '.join(filter(None, parts))}"


def _change_lines(change: ChangeCoverage) -> Iterator[str]:
    yield f"{counted(change.lines, 'line')} in {counted(len(change.functions), 'function')} since {change.base[:10]}"
    for label, places in (("not measured", change.not_measured), ("not executed", change.not_executed)):
        for file, own in groupby((place.partition(":") for place in places), key=itemgetter(0)):
            yield f"{label}: {file}:{', '.join(line for *_, line in own if line)}".removesuffix(":")


def _taken_in_either(one: Mapping[str, bool | None], other: Mapping[str, bool | None]) -> dict[str, bool | None]:
    """Merge the actions of two runs. An action is taken if either took it, and else unknown if either may have."""
    rank = (False, None, True).index
    return {name: max(one.get(name, False), other.get(name, False), key=rank) for name in {**one, **other}}


def _add_counts(sums: dict[K, int], counts: Mapping[K, int]) -> None:
    for key, count in counts.items():
        sums[key] = sums.get(key, 0) + count


def _counts(counts: Mapping[K, float]) -> str:
    return ", ".join(f"{count:,.0f} {name}" for name, count in counts.items() if count)


def _first(items: list[str], most: int) -> list[str]:
    return items if len(items) <= most else [*items[:most], f"… ({SEARCH_FILE} has the rest)"]
