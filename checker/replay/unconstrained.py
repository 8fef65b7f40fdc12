"""Finds the logged fields and the variables that an accepted replay does not vouch for (scope.Unconstrained).

The syntax of the modules decides two cases: a field that nothing mentions is unconstrained, and one that is only
observed, or compared with a cause, is constrained. Any other mention proves nothing, so those fields are tried with
other values.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import islice
from typing import Final

from msgspec import UNSET

from checker.replay.driver import UNLOGGED
from checker.replay.evaluate import is_event
from checker.replay.replay import Replay
from checker.replay.variation.changes import Change, Sampling
from checker.replay.variation.engine import Engine
from checker.replay.variation.replays import RunSubject
from checker.tla import expression as ex
from checker.tla.expression import Expression, Kind
from checker.tla.tla_source import Source
from checker.trace.load import COMMON_FIELDS, Traces
from checker.trace.manifest import EventKind, Manifest
from checker.trace.mapping import lookup
from checker.trace.omissions import resembles
from checker.verdict.scope import Unconstrained

EventField = tuple[str, str]
"""A pair of an event kind and one of its fields. The field is a name, or a path such as `message.term`."""

SAMPLING: Final = Sampling(sites=3, following=50, events=500)
BUDGET_S: Final = 20.0
"""The total time limit for all runs of TLC that try altered fields."""
SCANNED_MAX: Final = 100
"""The maximum number of events of one kind to search for fields that the manifest does not declare.

The limit applies only to kinds whose declared fields are all mandatory and are read directly from a trace.
"""

_SPAN_FIELDS: Final = ("id", "trace", "parent", "links", "causes", "start", "end", "status", "resource")


def find(replay: Replay, *, is_accepted: bool) -> Unconstrained:
    """Return the logged fields and the spec's variables that a finished replay has not really checked.

    Only the kinds of events that occur in the run are analysed. If `is_accepted` is true, meaning that all traces were
    accepted, and the manifest's `vary_fields` is on, TLC also replays events with altered fields to find those without
    effect.
    """
    manifest, source = replay.manifest, replay.driver.source
    declared, undeclared = logged_fields(manifest, replay.traces)
    words = {each.operator for each in source.walk()}
    unread, uncertain = set[EventField](), set[EventField]()
    for kind, name in declared - set(_compared_with_causes(manifest)):
        if manifest.spec is None:
            is_read = f"{kind}_{name}" in words or f"Param_{name}" in words
            (uncertain if is_read else unread).add((kind, name))
        elif _is_mentioned(manifest, source, manifest.kinds[kind], name):
            uncertain.add((kind, name))
        elif name not in _observed(manifest, manifest.kinds[kind]):
            unread.add((kind, name))
    if manifest.spec and manifest.log and manifest.log.node and len(replay.traces.nodes) > 1:
        nodes = {(kind, "node") for kind in manifest.kinds if replay.traces.of_kinds([kind])}
        unread |= {each for each in nodes if not _is_mentioned(manifest, source, manifest.kinds[each[0]], "node")}
        declared |= nodes
    ineffective, untested = _vary(replay, uncertain) if manifest.vary_fields and is_accepted else (set(), set())
    compared = _compared_variables(manifest, source, declared - unread - ineffective)
    return Unconstrained(
        unread_fields=_names(unread | undeclared, declared),
        ineffective_fields=_names(ineffective, declared | undeclared),
        untested_fields=_names(untested, declared | undeclared),
        variables=tuple(name for name in replay.driver.variables if name not in compared),
    )


def idle_fields(manifest: Manifest, source: Source) -> tuple[str, ...]:
    """Return the fields that a manifest with [spec] declares, but never uses. They are named as in `Unconstrained`.

    A field that every kind of event has needs to be used by only one of them.
    """
    assert manifest.spec is not None
    kinds = manifest.kinds.values()
    declared = {(kind.name, name) for kind in kinds for name in kind.fields}
    used = set(_compared_with_causes(manifest)) | {
        (kind.name, name)
        for kind in kinds
        for name in kind.fields
        if name in (*manifest.spec.observe, *kind.branches) or _is_mentioned(manifest, source, kind, name)
    }
    shared = {name for _, name in used if all(name in kind.fields for kind in kinds)}
    return _names({each for each in declared - used if each[1] not in shared}, declared)


def tautologies(manifest: Manifest, source: Source) -> set[str]:
    """Return the fields that `spec.observe` compares with themselves, and with no variable of the spec."""
    return {
        name
        for kind in manifest.kinds.values()
        for left, right in _equations(source.definitions[kind.replay].body)
        for name in _fields_in(manifest, left) & _fields_in(manifest, right) & _observed(manifest, kind).keys()
        if left.operator == ex.SELECT and is_event(left.operands[0]) and not source.variables_behind(right)
    }


def renamed_fields(manifest: Manifest, traces: Traces) -> set[tuple[str, str]]:
    """Return the path of each optional observed field that some records have under a similar path, with that path.

    An unread path counts only if no record has both.
    """
    instead, beside = set[tuple[str, str]](), set[tuple[str, str]]()
    for kind in manifest.kinds.values():
        sources = {name: kind.sources[name] for name in _observed(manifest, kind)}
        paths = [each.path or name for name, each in sources.items() if not each.rare and each.is_omissible]
        known = set(known_paths(manifest, kind))
        for record in map(traces.record, traces.of_kinds([kind.name]) if paths else ()):
            others = list(_other_paths(record, known))
            for path in paths if others else ():
                (instead if lookup(record, path) is UNSET else beside).update((path, other) for other in others)
    return {(path, other) for path, other in instead - beside if path not in traces.absent and resembles(path, other)}


def _vary(replay: Replay, fields: Collection[EventField]) -> tuple[set[EventField], set[EventField]]:
    """Return the fields in which no other value was refused, and those that could not be tried within the limits.

    The members of a record count as separate fields, but the items of a list do not.
    """

    def named(changes: Iterable[Change], end: str = r"\[|\.#") -> set[EventField]:
        return {(each.kind, re.split(end, each.path)[0]) for each in changes}

    engine = Engine()
    if fields:
        engine.run(RunSubject(replay, SAMPLING, BUDGET_S), lambda each: not named([each], r"\W").isdisjoint(fields))
    unnoticed = named(engine.known) - named(engine.noticed)
    ineffective = unnoticed & (named(engine.accepted) - named(engine.undecided))
    return ineffective, (unnoticed - ineffective) | (set(fields) - named(engine.known, r"\W"))


def logged_fields(manifest: Manifest, traces: Traces) -> tuple[set[EventField], set[EventField]]:
    """Return two sets of (kind, field) that occur in the traces: those that the manifest declares, and all others."""
    declared, undeclared = set[EventField](), set[EventField]()
    kinds = traces.kind.tobytes()
    for kind in manifest.kinds.values():
        known = set(known_paths(manifest, kind))
        events = re.finditer(re.escape(bytes([traces.kinds.index(kind.name)])), kinds)
        for event in islice(events, None if kind.name in traces.mapped else SCANNED_MAX):
            values = traces.mapped_fields(event.start())
            declared.update((kind.name, name) for name in kind.fields if values.get(name) is not UNSET)
            undeclared.update((kind.name, path) for path in _other_paths(traces.record(event.start()), known))
    return declared, undeclared


def known_paths(manifest: Manifest, kind: EventKind) -> Iterator[str]:
    """Yield the paths of a kind's declared fields, and of the fields that select, order or split events."""
    yield from (source.path or name for name, source in kind.sources.items())
    paths = [manifest.split_by, manifest.order.field, manifest.order.end, kind.selector.join_by, *kind.selector.where]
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
    init = source.definitions["TraceFirstState"].body
    while init.operator == ex.IF:  # the snapshots of all kinds of events precede the initial predicate
        init = init.operands[2]
    guesses = [source.definitions[UNLOGGED].body] if manifest.unlogged else []
    own = ex.all_of([source.definitions[kind.replay].body, init, *guesses])
    selected = [
        each.operands[1].name for each in own.walk() if each.operator == ex.SELECT and is_event(each.operands[0])
    ]
    # An observation mentions its field once, and once more to test whether an optional field is present.
    observations = 1 + kind.sources[name].optional if name in observed else 0
    if selected.count(name) > observations:
        return True
    behind = list(source.behind(own))
    is_passed_whole = sum(map(is_event, own.walk())) > len(selected)
    if not is_passed_whole and not any(each.operator == "Traces" for each in behind):
        return False
    mentions = sum(each.kind in (Kind.FIELD, Kind.STRING) and each.name == name for each in behind)
    return name not in observed or mentions > observations


def _compared_variables(manifest: Manifest, source: Source, fields: Collection[EventField]) -> set[str]:
    """Return the variables that an equation compares with one of these fields, directly or through definitions."""
    compared = []
    for kind in {kind for kind, _ in fields}:
        names = {name if manifest.spec else f"{kind}_{name}" for own, name in fields if own == kind}
        for used in source.used_by([manifest.kinds[kind].replay]):
            for left, right in _equations(source.definitions[used].body):
                is_assignment = left.operator == ex.PRIME and not left.operands[0].operands
                if not names.isdisjoint(_fields_in(manifest, left)):
                    compared.append(right)
                elif not is_assignment and not names.isdisjoint(_fields_in(manifest, right)):
                    compared.append(left)
    return set(source.variables_behind(*compared))


def _fields_in(manifest: Manifest, value: Expression) -> set[str]:
    """Return the event's fields that an expression selects or, for a hand-written module, the decoders it may call."""
    if manifest.spec is None:
        return value.names(Kind.DEFINITION)
    selected = (each.operands for each in value.walk() if each.operator == ex.SELECT)
    return {name.name for record, name in selected if ex.spelling(record.name) in ("e", "traceEvent")}


def _equations(formula: Expression) -> Iterator[tuple[Expression, ...]]:
    match formula.operator, formula.operands:
        case (ex.AND | ex.OR | ex.EXISTS | ex.LET, (*parts,)) | (ex.IF | "=>", (_, *parts)):
            for part in parts:
                yield from _equations(part)
        case "=", sides:
            yield sides


def _names(fields: Collection[EventField], logged: Iterable[EventField]) -> tuple[str, ...]:
    elsewhere = {name for kind, name in logged if (kind, name) not in fields}
    every = [name for _, name in fields if name not in elsewhere and "." not in name]
    return tuple(sorted({f"{'*' if every.count(name) > 1 else kind}.{name}" for kind, name in fields}))
