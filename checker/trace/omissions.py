"""Finds what a replay would leave unchecked because of a slip: a lost log, a misspelt path, a forgotten setting.

The spec cannot notice any of these, because the events that remain may well be one of its behaviours.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from difflib import SequenceMatcher
from functools import lru_cache
from typing import Final

from msgspec import UNSET

from checker.errors import CannotCheck
from checker.trace.load import Traces
from checker.trace.manifest import Manifest
from checker.trace.mapping import lookup

SIMILARITY_MIN: Final = 0.75
"""The share of their letters that two names must have in common to be taken for a slip, as "Tkae" and "Take" have."""
_IF_SILENT: Final = "set silent_nodes = true if nodes may log nothing"
_LISTED_SET: Final = re.compile(r"""\{[\w\s,".:@/-]+\}""")


@lru_cache(maxsize=1024)
def plain(name: str) -> str:
    """Return a name in lower case, without spaces and punctuation."""
    return re.sub(r"[\W_]", "", name).lower()


def resembles(name: str, other: str) -> bool:
    """Return whether two names or paths may be meant to be the same: they differ in a few letters, or in a prefix."""
    ends = [plain(re.split(r"[./:]", each)[-1]) for each in (name, other)]
    one, two = plain(name), plain(other)
    may_be_alike = 2 * min(len(one), len(two)) >= SIMILARITY_MIN * (len(one) + len(two))  # a cheap bound on the ratio
    return ends[0] == ends[1] or (may_be_alike and SequenceMatcher(None, one, two).ratio() >= SIMILARITY_MIN)


def require_every_node(traces: Traces, manifest: Manifest, listed: Iterable[str]) -> None:
    """Raise CannotCheck if a log has no record, or if a node in `listed` or in a field of an event has no log.

    Traces with causes are exempt, because a lost trace shows there as a missing cause.
    """
    if _may_be_silent(traces, manifest):
        return
    for path in (path for path, nodes in traces.writers.items() if not nodes):
        cause = "has no record" + (" that log.where selects" if manifest.log and manifest.log.where else "")
        cause += ", or none that log.convert uses" if manifest.log and manifest.log.convert else ""
        raise CannotCheck(f"{path}: {cause}, so a node's events may be lost; restore the log, or {_IF_SILENT}")
    for source, nodes in {"run.json": listed, "an event": traces.nodes}.items():
        for reason in _without_log(traces, manifest, nodes, source):
            raise CannotCheck(reason)


def unheard_nodes(traces: Traces, manifest: Manifest) -> Iterator[str]:
    """Yield a reason if the smallest constant set that has all logged nodes has one without a log.

    Such a node may have been idle, so the run is still replayed. In the emitters' format, an idle node has a trace only
    if there is a start event.
    """
    if _may_be_silent(traces, manifest) or not (manifest.spec and (manifest.log or manifest.start)):
        return
    logged, constants = set[str]().union(*traces.writers.values()), manifest.spec.constants
    sets = {name: logged if each == "TraceNodes" else _members(str(each).strip()) for name, each in constants.items()}
    if candidates := [name for name, members in sets.items() if logged <= members]:
        name = min(candidates, key=lambda name: len(sets[name]))
        yield from _without_log(traces, manifest, sets[name], f"spec.constants.{name}")


def require_node_path(traces: Traces, manifest: Manifest, unread: Collection[str]) -> None:
    """Raise CannotCheck if logs without `log.node` may be from several nodes.

    They may if there are several files, or if the records differ at one of the paths in `unread`.
    """
    events = traces.of_kinds(manifest.kinds)
    values = {path: {str(lookup(traces.record(index), path)) for index in events} - {str(UNSET)} for path in unread}
    varying = sorted((path for path in unread if len(values[path]) > 1), key=lambda path: (len(values[path]), path))
    if varying or len(traces.writers) > 1:
        hint = f", such as {varying[0]!r}" if varying else ""
        raise CannotCheck(
            f"{manifest.path}: the replay depends on e.node, but without log.node all events count as one node's; "
            f'set log.node to the path of the node\'s name{hint}, or to "" if there is only one node'
        )


def absent_fields(traces: Traces, manifest: Manifest) -> dict[str, str]:
    """Return the name of each optional or defaulted field that no event has, by its path."""
    paths = {
        kind: {each.path or name: name for name, each in sources.items() if each.is_omissible}
        for kind, sources in traces.mapped.items()
    }
    absent, found = dict[str, str](), set[str]()
    for index in range(len(traces) if any(paths.values()) else 0):
        for path, name in paths.get(traces.kind_of(index), {}).items():
            if path not in found and lookup(traces.record(index), path) is not UNSET:
                found.add(path)
            absent[path] = name
    return {path: absent[path] for path in sorted(absent.keys() - found)}


def suspect_fields(traces: Traces, manifest: Manifest) -> dict[str, str]:
    """Return those of `traces.absent` that may be misspelt. In the checker's own format, only observed fields may."""
    rare = {each.path or name for kind in manifest.kinds.values() for name, each in kind.sources.items() if each.rare}
    observed = manifest.spec.observe if manifest.spec else {}
    return {
        path: name for path, name in traces.absent.items() if path not in rare and (manifest.log or name in observed)
    }


def misspelt_fields(
    traces: Traces, manifest: Manifest, read: Collection[str], unread: Collection[str]
) -> Iterator[str]:
    """Yield a reason for each suspect field whose absence is more likely a slip than a property of the run.

    That is so if the field has a `from`, if it resembles an unread path, or if a log has unread paths and none of the
    observed fields. `read` has the names of the declared fields that occur, and `unread` the other paths that do.
    """
    observed = manifest.spec.observe.keys() if manifest.spec else set()
    is_blind = bool(manifest.log and unread) and observed.isdisjoint(read)
    given = {each.path for kind in manifest.kinds.values() for each in kind.sources.values()}
    for path, name in suspect_fields(traces, manifest).items():
        similar = sorted(each for each in unread if resembles(each, path) or resembles(each, name))
        if similar or path in given or (is_blind and name in observed):
            hint = f", but some have {similar[0]!r}" if similar else ""
            yield (
                f"no event has the path {path!r}{hint}; correct `from` of the field {name!r} in {manifest.path}, or "
                "set rare = true there if a whole run may lack the field"
            )


def unmatched_paths(traces: Traces, manifest: Manifest) -> Iterator[str]:
    """Yield a reason if `log.event` is in no record, or if `log.cause` is in none although causes order the nodes."""
    if (log := manifest.log) is None:
        return
    needs_causes = log.format != "otlp" and manifest.order.by in ("cause", "clock") and len(traces.files) > 1
    for key, path in {"log.event": log.event, "log.cause": log.cause if needs_causes else None}.items():
        if path and all(lookup(traces.record(index), path) is UNSET for index in range(len(traces))):
            yield f"no record has the path {path!r}; correct {key} in {manifest.path}, or remove it"
    if needs_causes and manifest.order.by == "cause" and not log.cause:
        yield f'{manifest.path}: nothing orders the events of different nodes; by = "cause" needs log.id and log.cause'


def split_by_node(traces: Traces, manifest: Manifest) -> Iterator[str]:
    """Yield a reason if the keys are the nodes, although the spec has a set of them, and so describes them together."""
    keys = set(traces.keys)
    if manifest.spec is None or len(keys) < 2:
        return
    events = (index for index, key in enumerate(traces.key) if key >= 0)
    if any(traces.keys[traces.key[index]] != traces.node(index) for index in events):
        return
    for name, value in manifest.spec.constants.items():
        if value == "TraceNodes" or keys <= _members(str(value).strip()):
            yield (
                f"{manifest.path}: split_by = {manifest.split_by!r} replays each node alone, so nothing checks how the "
                f"nodes in {name} interact; remove split_by, and set [order] if the nodes have separate logs"
            )
            return


def _may_be_silent(traces: Traces, manifest: Manifest) -> bool:
    return manifest.silent_nodes or (manifest.log is None and bool(traces.causes))


def _without_log(traces: Traces, manifest: Manifest, nodes: Iterable[str], source: str) -> Iterator[str]:
    """Yield a reason if each node has its own files, and one of those that `source` names has none."""
    if manifest.log is None or (manifest.log.node and _is_by_node(traces)):
        for node in sorted(set(nodes).difference(*traces.writers.values()))[:1]:
            yield f"there is no log of the node {node}, which {source} names; add that log, or {_IF_SILENT}"


def _is_by_node(traces: Traces) -> bool:
    """Return whether each log is of one node. A single log counts only if it is named after its node."""

    def words(text: str) -> set[str]:
        return set(re.findall(r"[^\W\d_]+|\d+", text))

    if any(len(nodes) > 1 for nodes in traces.writers.values()):
        return False
    (path, (node,)), *others = traces.writers.items()
    return bool(others) or words(node) <= words(path.name) or path.parent.name == node


def _members(text: str) -> set[str]:
    """Return the members of a TLA+ set that is written as a list of names or as a range, and otherwise nothing."""
    if bounds := re.fullmatch(r"(\d)\s*\.\.\s*(\d\d?)", text):
        return set(map(str, range(int(bounds[1]), int(bounds[2]) + 1)))
    return {each.strip().strip('"') for each in text[1:-1].split(",")} if _LISTED_SET.fullmatch(text) else set()
