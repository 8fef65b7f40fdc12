"""The scope of a verdict: which TLC gave it, what was checked, and what was not."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import msgspec
from msgspec.structs import force_setattr

LISTED_MAX: Final = 20  # names in one line; the JSON has all
GUESSED: Final = "such a step may also be guessed, without an event that shows it"
"""The reason in `SpecScope.not_checked` for an action that TLC may take without an event."""
NAMED_MAX: Final = 4  # actions or files in the summary


class Detail(str):
    """A note that does not limit what a verdict proves, such as how the replay was divided.

    The summary prints every plain note as a limit, and a `Detail` only with `--verbose`. A note that nobody has
    classified, such as one from a user's model, is therefore never hidden.
    """

    __slots__ = ()


class Defect(msgspec.Struct, frozen=True):
    """A known bug in TLC that can make a verdict wrong.

    `issue` is its number in the GitHub repository tlaplus/tlaplus. `neutralised_by` names the checker's workaround, or
    is "" if no workaround is in effect.
    """

    issue: int
    effect: str
    neutralised_by: str = ""


class Release(msgspec.Struct, frozen=True):
    """A version of TLC, as it prints it, and the known defects that it has."""

    version: str
    defects: tuple[Defect, ...] = ()

    @property
    def open_defects(self) -> list[Defect]:
        """The defects that are not neutralised. A release that has any gives no verdict."""
        return [each for each in self.defects if not each.neutralised_by]

    def lines(self) -> Iterator[str]:
        """Yield a line for a report, with TLC's version and its known defects."""
        line = f"TLC {self.version}"
        if count := len(self.defects) - len(self.open_defects):
            line += f", with workarounds for {counted(count, 'known defect')}"
        if issues := [str(each.issue) for each in self.open_defects]:
            line += f"; there is no workaround for tlaplus issues {', '.join(issues)}"
        yield line


class Unconstrained(msgspec.Struct, frozen=True):
    """The logged fields and the spec's variables that could be wrong although a trace was accepted.

    A field is written as `Kind.field`, or as `*.field` if the finding applies to all kinds of events that have it.

    Attributes:
        unread_fields: The fields that are logged, but that no formula or rule on causes reads.
        ineffective_fields: The fields that may be read, but with which the trace was still accepted for a few other
            values.
        untested_fields: The fields that could not be tried with other values.
        variables: The variables that are not compared with a logged field, so that at most the guards of actions test
            them.
    """

    unread_fields: tuple[str, ...] = ()
    ineffective_fields: tuple[str, ...] = ()
    untested_fields: tuple[str, ...] = ()
    variables: tuple[str, ...] = ()


class SpecScope(msgspec.Struct, frozen=True):
    """A summary of which parts of one spec or model TLC was asked to check, and which it was not.

    Attributes:
        checked: The names of the checked formulas, such as invariants.
        not_checked: The reason for each omission, by the name of what was omitted.
        covers_specification: Whether Init, Next and every other conjunct of the specification except fairness were
            checked.
        assumptions: A sentence for each fact that the spec's promises need and that no trace can show, by its name.
        actions: Whether the run has taken each action of the spec, or None where that is not known. It is empty if the
            actions were not counted, as for a refused run.
        invariants: The checked formulas that must hold in every state, or None if the verdict does not say.
        properties: The checked temporal formulas.
    """

    name: str
    checked: tuple[str, ...]
    not_checked: dict[str, str]
    covers_specification: bool
    unconstrained: Unconstrained = Unconstrained()
    details: tuple[str, ...] = ()
    """The keys of `not_checked` whose reason was given as a `Detail`."""
    assumptions: dict[str, str] = {}
    actions: dict[str, bool | None] = {}
    invariants: tuple[str, ...] | None = None
    properties: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        details = (name for name, reason in self.not_checked.items() if isinstance(reason, Detail))
        force_setattr(self, "details", (*self.details, *details))
        force_setattr(self, "not_checked", {name: str(reason) for name, reason in self.not_checked.items()})

    def actions_that(self, were_taken: bool | None) -> list[str]:
        """Return the actions that were taken, that were not, or, for None, of which that is not known."""
        return [name for name, is_taken in self.actions.items() if is_taken is were_taken]

    def coverage(self) -> str:
        """Return a sentence with the number of actions that the run took, and the first few others."""
        taken = len(self.actions_that(True))
        text = f'the run took {taken} of the {counted(len(self.actions), "action")} of "{self.name}"'
        others: dict[str, list[str]] = {"never taken": [], "at most guessed": [], "not known": self.actions_that(None)}
        for name in self.actions_that(False):
            others["at most guessed" if self.not_checked.get(name) == GUESSED else "never taken"].append(name)
        return "; ".join([text, *(f"{title}: {listed(names, NAMED_MAX)}" for title, names in others.items() if names)])

    def limits(self) -> Iterator[str]:
        """Yield a sentence for each part of the spec that was not checked, except for the details."""
        for reason, names in self._by_reason().items():
            if shown := [name for name in names if name not in self.details]:
                yield f'in the spec "{self.name}", TLC did not check {", ".join(shown)} ({reason})'
        if self.assumptions:
            yield f'the promises of "{self.name}" assume what no trace shows: {", ".join(self.assumptions)}'

    def lines(self) -> Iterator[str]:
        """Return lines for a report that list what was checked, not checked and unconstrained, omitting empty lists."""
        by_reason = self._by_reason()
        lists = {
            "checked": listed(self.checked),
            "not checked": "; ".join(f"{', '.join(names)} ({reason})" for reason, names in by_reason.items()),
            "actions never taken": ", ".join(self.actions_that(False)),
            "actions not known to be taken": ", ".join(self.actions_that(None)),
            "unconstrained fields, not read by the replay": listed(self.unconstrained.unread_fields),
            "unconstrained fields, accepted with other values": listed(self.unconstrained.ineffective_fields),
            "fields not tried with other values": listed(self.unconstrained.untested_fields),
            "variables not compared with any field": listed(self.unconstrained.variables),
            **{f"assumes {name}": sentence for name, sentence in self.assumptions.items()},
        }
        return (f"{self.name}: {title}: {text}" for title, text in lists.items() if text)

    def _by_reason(self) -> dict[str, list[str]]:
        by_reason: dict[str, list[str]] = {}
        for name, reason in self.not_checked.items():
            by_reason.setdefault(reason, []).append(name)
        return by_reason


class Scope(msgspec.Struct, frozen=True):
    """The limits of a verdict: the release of TLC that gave it, and what was and was not checked of each spec.

    `tlc` has several releases only if the workers of a Dask cluster have different ones.
    """

    tlc: list[Release] = []
    specs: list[SpecScope] = []

    def lines(self) -> list[str]:
        """Return lines for a report that name the release of TLC, and what was and was not checked of each spec."""
        parts: list[Release | SpecScope] = [*self.tlc, *self.specs]
        return [line for part in parts for line in part.lines()]

    def formulas(self) -> dict[str, str]:
        """Return the names of the checked "invariants" and "properties" as text, leaving out an empty list.

        The invariants are "none" if it is known that no spec had any.
        """

        def joined(by_spec: dict[str, tuple[str, ...] | None]) -> str:
            return "; ".join(", ".join(own) + f" ({spec})" * (len(by_spec) > 1) for spec, own in by_spec.items() if own)

        has_none = bool(self.specs) and all(spec.invariants == () for spec in self.specs)
        texts = {
            "invariants": "none" if has_none else joined({spec.name: spec.invariants for spec in self.specs}),
            "properties": joined({spec.name: spec.properties for spec in self.specs}),
        }
        return {title: text for title, text in texts.items() if text}

    def limits(self) -> Iterator[str]:
        """Yield a sentence for each gap in what TLC has checked. Only `lines` lists unconstrained fields."""
        yield from (limit for spec in self.specs for limit in spec.limits())

    def unmet(self, required: Iterable[str], subject: str = "the run") -> Iterator[str]:
        """Yield a reason for each required action that `subject`, such as a run, is not known to have taken.

        A name means the action of every spec that has it. `SPEC.NAME` means that of one spec.
        """
        for name in required:
            own = ((spec, name.removeprefix(f"{spec.name}.")) for spec in self.specs)
            found = [spec.actions[action] for spec, action in own if action in spec.actions]
            if not found:
                known = listed([action for spec in self.specs for action in spec.actions]) or "none were counted"
                yield f"the required action {name} is not among the actions of the replayed specs ({known})"
            elif False in found:
                yield f"{subject} never took the required action {name}; make the test cause it, and log its event"
            elif None in found:
                yield (
                    f"it is not known whether {subject} took the required action {name}; give it its own kind of event"
                )

    def claim(self, specs: str) -> str:
        """Return what a replay without a refusal proves. `specs` names the specs, in words."""
        if self.specs and all(each.covers_specification for each in self.specs):
            return f"the run is a behaviour of {specs}"
        return f"each event is allowed by its action in {specs}"


class Inputs(msgspec.Struct, frozen=True):
    """The traces or logs that were read for a verdict.

    Attributes:
        files: The path of each file, relative to the run if it is inside.
        nodes: The nodes that have a line in these files.
        ignored: The number of lines that no spec has replayed, by their name or by a label in parentheses.
    """

    files: tuple[str, ...] = ()
    nodes: tuple[str, ...] = ()
    ignored: dict[str, int] = {}

    def lines(self) -> Iterator[str]:
        """Yield a line each for the files, the nodes and the ignored lines, as far as there are any."""
        if self.files:
            yield f"{counted(len(self.files), 'file')}: {listed(self.files, NAMED_MAX)}"
        if self.nodes:
            yield f"{counted(len(self.nodes), 'node')}: {listed(self.nodes)}"
        if self.ignored:
            kinds = [f"{count:,} {name}" for name, count in Counter(self.ignored).most_common()]
            yield f"{counted(sum(self.ignored.values()), 'ignored line')}: {listed(kinds)}"


def counted(count: int, noun: str, plural: str = "") -> str:
    """Return a number with its noun, such as "1 trace" or "1,200 traces"."""
    return f"{count:,} {noun if count == 1 else plural or noun + 's'}"


def listed(names: Sequence[str], most: int = LISTED_MAX) -> str:
    """Return the first few names, and the number of the others."""
    return ", ".join(names[:most]) + (f" and {len(names) - most} more" if len(names) > most else "")
