"""The guards of spec/tla/Locks.tla, in Python. Each decision of object lock is judged by itself."""

from collections.abc import Iterator

from tracegen.systems.amberio.watch.events import Files, Guard


def judge(files: Files) -> Iterator[tuple[Guard, str]]:
    """Each decision that differs from the spec's, with the guard that it should have followed."""
    for event in (line for lines in files.values() for line in lines if type(line) is Guard):
        is_bypassed = event.bypass and event.was_mode == "GOVERNANCE"
        binds = event.was_mode != "none" and event.quorum_time_ms < event.was_until_ms and not is_bypassed
        extends = event.mode == event.was_mode and event.until_ms >= event.was_until_ms
        if event.removes and event.is_allowed != (not event.was_held and not binds):
            yield event, "MayRemove"
        elif not event.removes and event.is_allowed != (not binds or extends):
            yield event, "MayRelock"
