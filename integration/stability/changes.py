"""The intended differences between what an earlier commit was given or answered, and what this checkout is.

Each entry is a change that the manual states. A difference that loses what a user stored never belongs here.
"""

from hashlib import sha256
from typing import Any, Final

from integration.stability.reads import Response, without
from integration.stability.sites import KEYS

_ACCOUNT_OF_KEY: Final = {key: account for account, (key, _) in KEYS.items()} | {
    sha256(key.encode()).hexdigest(): sha256(account.encode()).hexdigest() for account, (key, _) in KEYS.items()
}
"""The name and the canonical id of each access key's account, by those of the key."""


def upgraded_settings(settings: dict[str, Any]) -> dict[str, Any]:
    """Return an old configuration after the upgrade steps that docs/changelog.md asks for."""
    archive = dict(settings.get("archive", {}))
    if above_bytes := archive.pop("evict_above_bytes", None):
        return settings | {"archive": archive | {"evict": True}, "cache": {"size_bytes": above_bytes}}
    return settings


def after_upgrade(recorded: Any) -> Any:
    """Return a response as this checkout gives it (docs/changelog.md).

    Accounts are the owners, where 2d04ddb named their access keys, and volumes write through.
    """
    if isinstance(recorded, dict):
        if "write_through" in recorded and "resizable" in recorded:
            recorded = recorded | {"write_through": True}
        return {
            name: _ACCOUNT_OF_KEY.get(value, value) if name in ("ID", "DisplayName") else after_upgrade(value)
            for name, value in recorded.items()
        }
    return list(map(after_upgrade, recorded)) if isinstance(recorded, list) else recorded


def after_recovery(recorded: Response) -> Response:
    """Return a response without its generations, which begin again in a recovered site (docs/operate/recovery.md)."""
    response: Response = without(frozenset({"generation", "x-amberio-generation"}), recorded)
    return response
