"""What the types of a manifest cannot express: names that must exist elsewhere, and keys that need each other."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from checker.trace.manifest import DomainType, Kind, Manifest

_NAME: Final = re.compile(r"[A-Za-z][A-Za-z0-9_]*")


def faults_of(manifest: Manifest) -> Iterator[str]:
    """A line for each key that is wrong."""
    yield from _name_faults(manifest)
    yield from _log_faults(manifest)
    yield from _spec_faults(manifest)
    for kind in manifest.kinds.values():
        yield from _field_faults(manifest, kind)


def _name_faults(manifest: Manifest) -> Iterator[str]:
    if manifest.answers is not None:
        answered = {*manifest.answers.proposals, manifest.answers.acknowledgement, manifest.answers.read}
        if manifest.answers.scans is not None:
            answered |= {*manifest.answers.scans.steps, manifest.answers.scans.lose, manifest.answers.scans.back}
        if not answered <= manifest.kinds.keys():
            unknown = ", ".join(sorted(answered - manifest.kinds.keys()))
            yield f"answers: there is no event {unknown}"
    for kind in manifest.kinds.values():
        yield from _kind_faults(manifest, kind)
    for canary in manifest.canaries:
        if canary.event in manifest.kinds and canary.field == "node":
            continue
        if canary.event not in manifest.kinds or canary.field not in manifest.kinds[canary.event].fields:
            yield f"canary: there is no field {canary.field!r} of an event {canary.event!r}"
        elif _type_of(manifest, manifest.kinds[canary.event], canary.field) in ("set", "list"):
            yield (f"canary: {canary.field!r} has several values at once; choose a field with a single value")
    for name, param in manifest.params.items():
        if param.domain not in manifest.domains:
            yield f"param.{name}: there is no domain {param.domain!r}; declare it"
    module = manifest.file(f"{manifest.trace_module}.tla")
    for file in (module, manifest.trace_config) if manifest.spec is None else ():
        if not file.is_file():
            yield f"trace_module is {manifest.trace_module!r}, but there is no {file}"
    for suffix in (".tla", ".cfg") if manifest.explore is not None else ():
        file = manifest.file(f"{manifest.explore}{suffix}")
        if not file.is_file():
            yield f"explore is {manifest.explore!r}, but there is no {file}"


def _kind_faults(manifest: Manifest, kind: Kind) -> Iterator[str]:
    for field, domain in kind.fields.items():
        if domain not in manifest.domains:
            yield f"event.{kind.name}.fields.{field}: there is no domain {domain!r}; declare it"
    for field in kind.branches:
        if _type_of(manifest, kind, field) not in ("enum", "bool"):
            yield f"event.{kind.name}.branches: {field!r} is no enum or bool field of the event"
    if kind.causes.each is not None and _type_of(manifest, kind, kind.causes.each) != "set":
        yield (f"event.{kind.name}.causes.each: {kind.causes.each!r} is no set field of the event")
    for cause, pairs in kind.causes.carries.items():
        if cause not in manifest.kinds:
            yield f"event.{kind.name}.causes: there is no event {cause!r}"
            continue
        for own, other in pairs.items():
            if own not in {"node", *kind.fields} or other not in {"node", *manifest.kinds[cause].fields}:
                yield (
                    f"event.{kind.name}.causes.{cause}: {own!r} must be a field of {kind.name} and "
                    f"{other!r} one of {cause}"
                )
    for own, values in kind.causes.by_kind.items():
        if own not in kind.fields or not values.keys() <= kind.causes.carries.keys():
            yield (
                f"event.{kind.name}.causes.by_kind: {own!r} must be a field of {kind.name}, with a value "
                f"for kinds that may be its cause: {', '.join(kind.causes.carries) or 'none'}"
            )
    named = kind.causes.own.union(*kind.causes.parts.values())
    if not named <= kind.causes.carries.keys():
        yield (
            f"event.{kind.name}.causes: {', '.join(sorted(named - kind.causes.carries.keys()))} may be no "
            "cause of it; name the kind with its equal fields"
        )
    for part, field in kind.causes.when.items():
        if part not in kind.causes.parts or field not in kind.fields:
            yield (f"event.{kind.name}.causes.when: {part!r} must be one of parts and {field!r} a field of {kind.name}")
    for opened in kind.opens:
        if opened not in manifest.kinds or opened == kind.name:
            yield f"event.{kind.name}.opens: there is no other event {opened!r}"
    if kind.opens_as is not None and not (kind.opens_as in manifest.kinds and manifest.kinds[kind.opens_as].opens):
        yield f"event.{kind.name}.opens_as: {kind.opens_as!r} is no event that opens others"


def _type_of(manifest: Manifest, kind: Kind, field: str) -> DomainType | None:
    domain = manifest.domains.get(kind.fields.get(field, ""))
    return domain.type if domain else None


def _field_faults(manifest: Manifest, kind: Kind) -> Iterator[str]:
    if not _NAME.fullmatch(kind.name):
        yield f"event.{kind.name}: is not a TLA+ name; rename it, and put the log's name into `names`"
    for name, source in kind.sources.items():
        if not _NAME.fullmatch(name) or name in ("node", "event"):
            yield f"event.{kind.name}.fields.{name}: is reserved or not a TLA+ name; rename it, and use `from`"
        if source.optional and _type_of(manifest, kind, name) != "value":
            yield f"event.{kind.name}.fields.{name}: only a domain of type value can be optional; give a default"


def _log_faults(manifest: Manifest) -> Iterator[str]:
    log, order = manifest.log, manifest.order
    if (order.by in ("field", "clock")) != (order.field is not None):
        yield f'order: by = "{order.by}" {"takes no" if order.field else "needs a"} field'
    if order.by == "line" and log is None:
        yield 'order: by = "line" needs [log], because traces have a file for each node'
    for kind in manifest.kinds.values():
        if log is None and (kind.selector.names != (kind.name,) or kind.selector.where or kind.selector.joins):
            yield f"event.{kind.name}: names, where and joins need [log]"
        if log is not None and (kind.opens or kind.everywhere):
            yield f"event.{kind.name}: opens and everywhere cannot be used with [log]"
    if log is None:
        return
    if log.cause and not log.id:
        yield "log.cause: needs log.id, the field that causes refer to"
    if not log.files.strip("./") or re.search(r"^/|[^/]\*\*|\*\*[^/]", log.files):
        yield f'log.files is {log.files!r}; give a pattern relative to the run, such as "*.ndjson"'
    if manifest.start or manifest.stop or manifest.durable or manifest.answers:
        yield "log: start, stop, durable and answers are for the checker's own trace format; remove them"


def _spec_faults(manifest: Manifest) -> Iterator[str]:
    spec, kinds = manifest.spec, manifest.kinds.values()
    if spec is None:
        return
    yield from (f"spec.initial: there is no event {name!r}" for name in spec.initial if name not in manifest.kinds)
    for name in spec.model_values:
        if not _NAME.fullmatch(name) or name in manifest.kinds:
            yield f"spec.model_values: {name!r} is a kind of event or not a TLA+ name; leave it a string"
    for name in spec.observe:
        if not any(name in kind.fields for kind in kinds):
            yield f"spec.observe: no event has a field {name!r}"
    for kind in kinds:
        steps = kind.transition.steps
        if steps and steps[-1].repeat is not None:
            yield f"event.{kind.name}.steps: the last step completes the event, so it cannot repeat"
        if kind.transition.snapshot and manifest.params:
            yield f"event.{kind.name}.snapshot: segments would disagree about [param]; use spec.constants"
