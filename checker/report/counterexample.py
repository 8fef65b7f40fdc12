"""The HTML report of a model that does not hold: what is violated, and what each step of the behaviour changed."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from checker.report.page import templates
from checker.tla import tla_value
from checker.tla.counterexample import Counterexample, CounterexampleStep
from checker.tla.tla_value import Function, Set, Text, Value

CHANGES_MAX: Final = 12
"""The maximum number of changed parts that are listed for a variable. With more, its whole value is shown."""


class Change(NamedTuple):
    """The value of a variable, or of a part such as `pc[1]`, before and after a step.

    For a set that keeps some members, `before` has only the removed members and `after` only the added ones.
    """

    name: str
    before: str
    after: str


def as_html(model: str, problem: str, behaviour: Counterexample, about: Sequence[str], *, is_refuted: bool) -> str:
    """Return an HTML page that shows a model's counterexample step by step.

    Args:
        problem: A sentence that says what is violated.
        about: Further lines for the header.
        is_refuted: True if TLC found a violation, and false if it ended with an error.
    """
    steps = [*behaviour.steps, *([behaviour.closing] if behaviour.closing else [])]
    rows = [(step, list(changes(before, step))) for before, step in zip([None, *steps], steps, strict=False)]
    template = templates().get_template("counterexample.html.j2")
    return template.render(
        model=model, problem=problem, behaviour=behaviour, rows=rows, about=about, is_refuted=is_refuted
    )


def changes(before: CounterexampleStep | None, after: CounterexampleStep) -> Iterator[Change]:
    """Yield the differences between two consecutive states. If `before` is None, yield every variable."""
    for name, new in after.values.items():
        old = before.values.get(name, "") if before else ""
        if old != new:
            parts = list(_changes(name, tla_value.parse(old), tla_value.parse(new))) if old else []
            yield from parts if 0 < len(parts) <= CHANGES_MAX else [Change(name, old, new)]


def _changes(name: str, old: Value | None, new: Value | None) -> Iterator[Change]:
    if isinstance(old, Function) and isinstance(new, Function) and old.pairs:
        olds, news = dict(old.pairs), dict(new.pairs)
        for key in olds | news:
            yield from _changes(
                f"{name}.{_shown(key)}" if new.is_record else f"{name}[{_shown(key)}]", olds.get(key), news.get(key)
            )
    elif isinstance(old, Set) and isinstance(new, Set) and set(old.members) & set(new.members):
        removed, added = ([m for m in one.members if m not in other.members] for one, other in ((old, new), (new, old)))
        if removed or added:
            yield Change(f"members of {name}", _members(removed), _members(added))
    elif old != new:
        yield Change(name, _shown(old), _shown(new))


def _members(members: Sequence[Value]) -> str:
    return ", ".join(map(_shown, members))


def _shown(value: Value | None) -> str:
    """Return a value in TLA+ notation, or "" for None."""
    match value:
        case None:
            return ""
        case Text(text, is_string):
            return f'"{text}"' if is_string else text
        case Set(members):
            return f"{{{_members(members)}}}"
        case Function(pairs) if [key for key, _ in pairs] == list(range(1, len(pairs) + 1)):
            return f"<<{_members([item for _, item in pairs])}>>"
        case Function(pairs) if value.is_record:
            return f"[{', '.join(f'{_shown(key)} |-> {_shown(item)}' for key, item in pairs)}]"
        case Function(pairs):
            return f"({' @@ '.join(f'{_shown(key)} :> {_shown(item)}' for key, item in pairs)})"
        case _:
            return str(value).upper()
