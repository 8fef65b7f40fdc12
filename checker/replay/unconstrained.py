"""Finds the logged fields and the variables that an accepted replay does not vouch for (scope.Unconstrained).

The text of the modules decides two cases: a field that nothing mentions is unconstrained, and one that is only
observed, or compared with a cause, is constrained. Any other mention proves nothing; checker/replay/variation.py tries
those.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import islice
from typing import Final

from msgspec import UNSET

from checker.replay.replay import Replay
from checker.replay.variation import EventField, vary
from checker.scope import Unconstrained
from checker.tla import tla_source
from checker.tla.libraries import without_comments
from checker.tla.tla_formula import Exists, If, Junction, Let, outermost
from checker.tla.tla_source import Source
from checker.trace.load import COMMON_FIELDS, Traces
from checker.trace.manifest import EventKind, Manifest
from checker.trace.mapping import listed

SCANNED_MAX: Final = 100
"""The maximum number of events of one kind to search for fields that the manifest does not declare.

The limit applies only to kinds whose declared fields are all mandatory and are read directly from a trace.
"""

_SPAN_FIELDS: Final = ("id", "trace", "parent", "links", "causes", "start", "end", "status", "resource")
_WHOLE_EVENT: Final = re.compile(r"\be\b(?!\.\w)")


def find(replay: Replay, *, is_accepted: bool) -> Unconstrained:
    """Return the logged fields and the spec's variables that a finished replay has not really checked.

    Only the kinds of events that occur in the run are analysed. If `is_accepted` is true, meaning that all traces were
    accepted, and the manifest's `vary_fields` is on, TLC also replays events with altered fields to find those without
    effect.
    """
    manifest, source = replay.manifest, replay.driver.source
    declared, undeclared = _logged(manifest, replay.traces)
    words = set(re.findall(r"\w+", " ".join(map(without_comments, source.texts.values()))))
    unread, uncertain = set[EventField](), set[EventField]()
    for kind, name in declared - set(_compared_with_causes(manifest)):
        if manifest.spec is None:
            is_read = f"{kind}_{name}" in words or f"Param_{name}" in words
            (uncertain if is_read else unread).add((kind, name))
        elif _is_mentioned(manifest, source, manifest.kinds[kind], name):
            uncertain.add((kind, name))
        elif name not in _observed(manifest, manifest.kinds[kind]):
            unread.add((kind, name))
    ineffective, untested = vary(replay, uncertain) if manifest.vary_fields and is_accepted else (set(), set())
    compared = _compared_variables(manifest, source, declared - unread - ineffective)
    return Unconstrained(
        unread_fields=_names(unread | undeclared, declared),
        ineffective_fields=_names(ineffective, declared | undeclared),
        untested_fields=_names(untested, declared | undeclared),
        variables=tuple(name for name in replay.driver.variables if name not in compared),
    )


def _logged(manifest: Manifest, traces: Traces) -> tuple[set[EventField], set[EventField]]:
    """Return two sets of (kind, field) that occur in the traces: those that the manifest declares, and all others."""
    declared, undeclared = set[EventField](), set[EventField]()
    kinds = traces.kind.tobytes()
    for kind in manifest.kinds.values():
        known = set(_known_paths(manifest, kind))
        events = re.finditer(re.escape(bytes([traces.kinds.index(kind.name)])), kinds)
        for event in islice(events, None if kind.name in traces.mapped else SCANNED_MAX):
            values = traces.mapped_fields(event.start())
            declared.update((kind.name, name) for name in kind.fields if values.get(name) is not UNSET)
            undeclared.update((kind.name, path) for path in _other_paths(traces.record(event.start()), known))
    return declared, undeclared


def _known_paths(manifest: Manifest, kind: EventKind) -> Iterator[str]:
    """Yield the paths of a kind's declared fields, and of the fields that select, order or split events."""
    yield from (source.path or name for name, source in kind.sources.items())
    paths = [manifest.split_by, manifest.order.field, kind.selector.join_by, *kind.selector.where]
    if log := manifest.log:
        paths += [log.event or "event", log.node, log.id, log.cause, *log.where]
        paths += _SPAN_FIELDS if log.format == "otlp" else ()
    else:
        paths += COMMON_FIELDS
    if manifest.durable:
        paths += [manifest.durable.number, manifest.durable.by]
    if kind.everywhere:
        paths += [kind.everywhere.slots, kind.everywhere.total]
    for path in filter(None, paths):
        yield from (path, *(f"{joined}.{path}" for joined in kind.selector.joins))


def _other_paths(record: Mapping[str, object], known: Collection[str], prefix: str = "") -> Iterator[str]:
    for key, value in record.items():
        path = prefix + key
        if path in known or value == {}:
            continue
        if not any(each.startswith(f"{path}.") for each in known):
            yield path
        elif isinstance(value, dict | list):
            members = value if isinstance(value, dict) else {str(at): item for at, item in enumerate(value)}
            yield from _other_paths(members, known, f"{path}.")


def _compared_with_causes(manifest: Manifest) -> Iterator[EventField]:
    for kind in manifest.kinds.values():
        causes = kind.causes
        yield from ((kind.name, name) for name in (causes.each, *causes.by_kind, *causes.when.values()) if name)
        for cause, pairs in causes.carries.items():
            for own, other in pairs.items():
                yield from ((kind.name, own), (cause, other))


def _observed(manifest: Manifest, kind: EventKind) -> Mapping[str, str]:
    if manifest.spec is None or kind.transition.observed == "never":
        return {}
    return {name: formula for name, formula in manifest.spec.observe.items() if name in kind.fields}


def _is_mentioned(manifest: Manifest, source: Source, kind: EventKind, name: str) -> bool:
    """Return whether a generated trace module may read the field `name`, apart from comparing it in `spec.observe`."""
    spec, observed = manifest.spec, _observed(manifest, kind)
    assert spec is not None
    if kind.name in spec.initial or name in manifest.params:
        return True
    actions = (formula for step in kind.transition.steps for formula in listed(step.action))
    own = "\n".join([*actions, *kind.transition.snapshot.values(), *observed.values(), *listed(spec.init)])
    if re.search(rf"\be\.{name}\b", own):
        return True
    called = "\n".join(source.definitions[each].body for each in source.used_by(re.findall(r"\w+", own)))
    if not _WHOLE_EVENT.search(own) and not re.search(r"\bTraces\b", f"{own} {called}"):
        return False
    return name not in observed or re.search(rf'[."]{name}\b', f"{own} {called}") is not None


def _compared_variables(manifest: Manifest, source: Source, fields: Collection[EventField]) -> set[str]:
    """Return the TLA+ names that an equation compares with one of these fields, and all names that they use in turn."""
    names: set[str] = set()
    for kind in {kind for kind, _ in fields}:
        prefix = r"\b(?:e|traceEvent)\." if manifest.spec else rf"\b{kind}_"
        field = re.compile(rf"{prefix}(?:{'|'.join(name for own, name in fields if own == kind)})\b")
        used = (source.definitions[name] for name in source.used_by([manifest.kinds[kind].replay]))
        for formula in (definition.body for definition in used if field.search(definition.body)):
            for left, right in _comparisons(formula):
                if field.search(left):
                    names.update(_free_names(right))
                elif field.search(right) and not re.fullmatch(r"\w+'", left):  # not an assignment
                    names.update(_free_names(left))
    return names.union(*(_free_names(source.definitions[name].body) for name in source.used_by(names)))


def _comparisons(formula: str) -> Iterator[tuple[str, str]]:
    match outermost(formula):
        case Junction(_, parts):
            for part in parts:
                yield from _comparisons(part)
        case Exists(_, body) | Let(_, body):
            yield from _comparisons(body)
        case If(_, then, otherwise):
            yield from (*_comparisons(then), *_comparisons(otherwise or ""))
        case _:
            if (compared := tla_source.comparison(formula)) and compared[1] == "=":
                yield compared[0], compared[2]


def _free_names(formula: str) -> set[str]:
    return set(tla_source.NAME.findall(formula))


def _names(fields: Collection[EventField], logged: Iterable[EventField]) -> tuple[str, ...]:
    elsewhere = {name for kind, name in logged if (kind, name) not in fields}
    every = [name for _, name in fields if name not in elsewhere and "." not in name]
    return tuple(sorted({f"{'*' if every.count(name) > 1 else kind}.{name}" for kind, name in fields}))
