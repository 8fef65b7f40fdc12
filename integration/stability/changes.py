"""The intended differences between what an earlier commit was given or answered, and what this checkout is.

Each entry is a change that the manual states. A difference that loses what a user stored never belongs here.
"""

from typing import Any

from integration.stability.reads import Read, Response, without


def upgraded_settings(settings: dict[str, Any]) -> dict[str, Any]:
    """Return an old configuration after the upgrade steps that docs/changelog.md asks for."""
    archive = dict(settings.get("archive", {}))
    if above_bytes := archive.pop("evict_above_bytes", None):
        return settings | {"archive": archive | {"evict": True}, "cache": {"size_bytes": above_bytes}}
    return settings


def today(read: Read, recorded: Response) -> Response:
    """Return the response that this checkout must give to a recorded read."""
    return recorded


def after_recovery(recorded: Response) -> Response:
    """Return a response without its generations, which begin again in a recovered site (docs/operate/recovery.md)."""
    response: Response = without(frozenset({"generation", "x-amberio-generation"}), recorded)
    return response
