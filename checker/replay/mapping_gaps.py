"""Finds the gaps in a manifest that let a replay succeed although it has checked little or nothing.

These checks need the parsed spec. checker/trace/omissions.py has those that need only the logs.
"""

from collections.abc import Iterator, Mapping

from checker.replay.actions_taken import action_names, actions_taken, only_stutters
from checker.replay.evaluate import is_event
from checker.replay.replay import Replay
from checker.replay.unconstrained import idle_fields, logged_fields, renamed_fields, tautologies
from checker.tla import expression as ex
from checker.trace import omissions


def require_nodes(replay: Replay) -> None:
    """Raise CannotCheck if the replay tells nodes apart, but a missing `log.node` may have merged them into one."""
    manifest = replay.manifest
    if manifest.log is None or manifest.log.node is not None:
        return
    selected = (each.operands for each in replay.driver.source.walk() if each.operator == ex.SELECT)
    is_read = manifest.spec is None or any(is_event(record) and field.name == "node" for record, field in selected)
    if is_read or any(kind.selector.joins and not kind.selector.join_by for kind in manifest.kinds.values()):
        _, unread = logged_fields(manifest, replay.traces)
        omissions.require_node_path(replay.traces, manifest, {path for _, path in unread})


def unchecked(replay: Replay) -> Iterator[str]:
    """Yield a reason for each path that matches nothing, and for each field or logged action that is not replayed."""
    manifest, traces = replay.manifest, replay.traces
    yield from omissions.unmatched_paths(traces, manifest)
    if omissions.suspect_fields(traces, manifest):
        read, unread = ({name for _, name in each} for each in logged_fields(manifest, traces))
        yield from omissions.misspelt_fields(traces, manifest, read, unread)
    if manifest.spec is None:
        return
    yield from omissions.split_by_node(traces, manifest)
    yield from _unchecked_fields(replay)
    by_pattern = sorted(name for name in traces.ignored if name not in manifest.ignored and not name.endswith(")"))
    idle = [name for name, kind in manifest.kinds.items() if not (kind.transition.steps or kind.transition.snapshot)]
    idle = [name for name in idle if name not in manifest.spec.initial and traces.of_kinds([name])]
    actions = {omissions.plain(name): name for name in action_names(replay)} if by_pattern or idle else {}
    for name in by_pattern:
        if action := actions.get(omissions.plain(name)):
            yield (
                f"a pattern in `ignored` has dropped the records {name!r}, although the spec has the action {action}; "
                f"add an event for them to {manifest.path}, or list {name!r} itself in `ignored`"
            )
    for name in idle:
        if name in actions.values():
            yield (
                f"{manifest.path}: event.{name} has no `action`, so the spec's action {name} is not replayed; add it, "
                'or write action = "UNCHANGED TraceVariables"'
            )


def without_progress(replay: Replay, taken: Mapping[str, bool | None]) -> Iterator[str]:
    """Yield a reason if an accepted replay stays in its initial state, which is a behaviour of every spec.

    `taken` is the result of `actions_taken`, or empty if the actions were not counted.
    """
    manifest = replay.manifest
    if manifest.spec is None:  # a hand-written trace module must refuse a canary instead
        return
    stepping = [name for name, kind in manifest.kinds.items() if kind.transition.steps]
    if not (manifest.unlogged or replay.traces.of_kinds(stepping)):
        yield f"no event is a step of {manifest.name}: none has an `action` or `steps` in the manifest"
    elif only_stutters(replay, taken or actions_taken(replay, may_replay=False)):
        yield (
            f"no event changes the state of {manifest.name}, and a run that only stutters proves nothing; see that the "
            "test causes the spec's actions, and that the manifest neither ignores nor filters out their events"
        )


def _unchecked_fields(replay: Replay) -> Iterator[str]:
    manifest, source = replay.manifest, replay.driver.source
    if idle := idle_fields(manifest, source):
        yield (
            f"{manifest.path}: nothing reads these declared fields: {', '.join(idle)}; compare each with the state in "
            "spec.observe, use it in an action, or remove its declaration"
        )
    for name in sorted(tautologies(manifest, source)):
        yield (
            f"{manifest.path}: spec.observe compares the field {name!r} with itself; give the expression over the "
            "spec's variables that it must equal"
        )
    for path, other in sorted(renamed_fields(manifest, replay.traces)):
        yield (
            f"some events have {other!r} in place of {path!r}, which is then not compared; correct the log, or set "
            f"rare = true for that field in {manifest.path} if the two are unrelated"
        )
