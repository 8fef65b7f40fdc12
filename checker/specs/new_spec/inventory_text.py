"""Formats the inventory of a log for the terminal."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from checker.specs.new_spec.inventory import IGNORED, UNMAPPED, Inventory, LoggedField, LoggedKind, shortened
from checker.support.terminal import one_line
from checker.verdict.scope import NAMED_MAX, counted, listed

KINDS_MAX: Final = 10
"""The number of kinds that the short form shows of each group: the used, the unmapped and the ignored ones."""
COLUMNS: Final = 120
_SHORT_SAMPLE: Final = 24
_INDENT: Final = " " * 11
_USED: Final = "used"
_GROUPS: Final = (_USED, UNMAPPED.strip("()"), IGNORED.strip("()"), "kinds")


def inventory_lines(inventory: Inventory, texts: Sequence[str] = (), *, is_verbose: bool = False) -> list[str]:
    """Return a summary, and the most frequent kinds with their first few fields.

    If `is_verbose` is true, all kinds are shown with all fields. If there are `texts`, the same is done for only the
    kinds that have one of them in their name, message or fields, regardless of case.
    """
    is_whole, lines = is_verbose or bool(texts), list(_summary(inventory))
    common = [] if is_whole else _common_fields(inventory.kinds)
    if common:
        lines.append(_in_one_line("in every record: ", common, sum(kind.count for kind in inventory.kinds)))
    hidden = {each.path for each in common} | {inventory.named_by}
    chosen = [kind for kind in inventory.kinds if not texts or _has_any(kind, texts)]
    for group, members in groupby(sorted(chosen, key=lambda kind: _GROUPS.index(_group(kind))), _group):
        kinds = list(members)
        lines += ["", f"{group}: {counted(len(kinds), 'kind')}, {counted(sum(k.count for k in kinds), 'record')}"]
        for kind in kinds if is_whole else kinds[:KINDS_MAX]:
            lines.append(_heading(kind) if is_whole else shortened(_heading(kind), COLUMNS))
            if is_whole:
                lines += (_INDENT + _field(each, kind.count, each.sample) for each in kind.fields)
            elif own := [each for each in kind.fields if each.path not in hidden]:
                lines.append(_in_one_line(_INDENT, own, kind.count))
        if not is_whole and len(kinds) > KINDS_MAX:
            lines.append(f"{_INDENT}and {counted(len(kinds) - KINDS_MAX, 'rarer kind')}; see --kind TEXT or --verbose")
    if texts and not chosen:
        lines.append(f"no kind has {' or '.join(map(repr, texts))}")
    return list(map(one_line, lines))


def _summary(inventory: Inventory) -> Iterator[str]:
    records = counted(sum(kind.count for kind in inventory.kinds), "record")
    by = f"by the field {inventory.named_by!r}" if inventory.named_by else "without names; see log.event"
    yield f"{records} of {counted(len(inventory.kinds), 'kind')}, {by}"
    yield f"{counted(len(inventory.files), 'file')}: {listed(inventory.files, NAMED_MAX)}"
    if inventory.skipped:
        yield f"lines that are no records: {', '.join(f'{n:,} {label}' for label, n in inventory.skipped.items())}"
    if inventory.convert:
        yield f"it is not known which fields {inventory.convert} reads, nor which records it only remembers"
    elif any(kind.is_used for kind in inventory.kinds):
        yield "+ marks the fields that the manifest reads"


def _group(kind: LoggedKind) -> str:
    """Return a kind's group. A kind with an unmapped record is unmapped, because that record prevents a verdict."""
    if UNMAPPED in kind.uses:
        return UNMAPPED.strip("()")
    return _USED if kind.is_used else IGNORED.strip("()") if kind.uses else "kinds"


def _has_any(kind: LoggedKind, texts: Sequence[str]) -> bool:
    words = "\n".join([kind.name, kind.message, *(each.path for each in kind.fields)]).casefold()
    return any(text.casefold() in words for text in texts)


def _common_fields(kinds: Sequence[LoggedKind]) -> list[LoggedField]:
    """Return the fields that every record has, if there are several kinds. Any kind's use of a field counts."""
    counts, used = Counter[str](), set[str]()
    for each in (each for kind in kinds for each in kind.fields):
        counts[each.path] += each.count
        used.update([each.path] if each.is_used else [])
    total, first = sum(kind.count for kind in kinds), kinds[0].fields if len(kinds) > 1 else []
    return [
        LoggedField(each.path, each.sample, total, each.path in used) for each in first if counts[each.path] == total
    ]


def _heading(kind: LoggedKind) -> str:
    uses = ", ".join(use if count == kind.count else f"{count:,} {use}" for use, count in kind.uses.items())
    parts = (f"{kind.count:>9,}", kind.name, f"-> {uses}" if kind.is_used or len(kind.uses) > 1 else "", kind.message)
    return "  ".join(filter(None, parts))


def _field(field: LoggedField, total: int, sample: str) -> str:
    share = "" if field.count == total else f" ({field.count:,} of {total:,})"
    return f"{'+' if field.is_used else ''}{field.path}={sample}{share}"


def _in_one_line(line: str, fields: Sequence[LoggedField], total: int) -> str:
    """Append as many fields to a line as fit into `COLUMNS`, but at least one, and the number of the others."""
    for at, each in enumerate(fields):
        text, rest = _field(each, total, shortened(each.sample, _SHORT_SAMPLE)), f"and {len(fields) - at} more"
        if at and len(line + text + rest) >= COLUMNS:
            return line + rest
        line += f"{text} "
    return line.rstrip()
