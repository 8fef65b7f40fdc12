"""The types in which the admin API reports what would be lost if the whole site were lost now."""

from typing import Literal

import msgspec

LossKind = Literal["unshipped", "quarantined", "no_origin", "transfer", "log", "state", "unknown"]


class Loss(msgspec.Struct, frozen=True):
    """A group of objects or settings that would be lost with the site, and the reason.

    `objects` counts keys, or entries of the log. It is a lower bound unless `is_exact` is true. `seconds` is the age of
    the oldest affected change, or null if that is unknown or if all changes would be lost.
    """

    kind: LossKind
    text: str
    objects: int = 0
    seconds: float | None = None
    is_exact: bool = True


class Exposure(msgspec.Struct, frozen=True):
    """A report of what would be lost if the whole site were lost now. Nothing would be if `losses` is empty.

    `objects` is the total over the losses, and `seconds` is the age of their oldest change. Both are lower bounds
    unless `is_exact` is true. `url` is the origin that holds the cluster's saved state, or null. `verified_ms` is the
    time of the last dry run of a recovery, or 0.
    """

    summary: str
    objects: int
    seconds: float
    is_exact: bool
    losses: list[Loss]
    url: str | None
    verified_ms: int


def exposure_of(losses: list[Loss], url: str | None, verified_ms: int) -> Exposure:
    """Return the report for a list of losses, with their totals and a one-line summary."""
    objects, seconds = sum(loss.objects for loss in losses), max((loss.seconds or 0 for loss in losses), default=0)
    is_counted, is_timed = all(loss.is_exact for loss in losses), all(loss.seconds is not None for loss in losses)
    parts = [counted(objects, is_counted)] if objects else []
    parts += ["state of the cluster"] * any(loss.kind == "state" for loss in losses)
    summary = " and ".join(parts) or ("an unknown amount" if losses else "nothing")
    if parts and is_timed:
        summary += f", from the last {seconds:.0f} s"
    return Exposure(summary, objects, seconds, is_counted and is_timed, losses, url, verified_ms)


def counted(objects: int, is_exact: bool) -> str:
    """Format a number of objects for a message, such as "1 object" or "at least 1000 objects"."""
    return f"{'' if is_exact else 'at least '}{objects} object{'' if objects == 1 else 's'}"
