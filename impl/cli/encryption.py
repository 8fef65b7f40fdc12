"""`amberio encryption`: the master keys of a cluster (docs/operate/security.md#encrypt-objects)."""

import time
from typing import Annotated, Any, Final
from urllib.parse import quote

import typer

from impl.cli.declarations import command, group
from impl.cli.output import table
from impl.cli.session import Session
from impl.host.progress import progress

POLL_S: Final = 0.5

app = group("Check and rotate master keys.")


@command(app, "encryption status")
def status(session: Session) -> None:
    """List the master keys. Exits with 1 if the node lacks one that the cluster needs, or cannot retire one."""
    _show(session, session.admin("GET", "/encryption/keys"))


@command(app, "encryption rotate")
def rotate(
    session: Session, wait: Annotated[bool, typer.Option(help="Wait until the older keys are retired.")] = True
) -> None:
    """Retire the older versions of each master key.

    Every node must already list the new version first in encryption.keys. If something still needs an older key, the
    command names it and exits with 1, and the node keeps trying.
    """
    listed = session.admin("POST", "/encryption/rotate")
    with progress("Waiting for writes in progress") as shown:
        while wait and not _warnings(listed) and any(key["state"] == "retiring" for key in listed["keys"]):
            time.sleep(POLL_S)
            before, listed = listed, session.admin("GET", "/encryption/keys")
            if listed["resealed"] != before["resealed"]:
                shown.update(f"{listed['resealed']} data keys resealed")
    _show(session, listed)


@command(app, "encryption abandon 5f0c9a1e7b3d2468")
def abandon(
    session: Session,
    key_id: Annotated[str, typer.Argument(help="The id of the lost key, as `amberio encryption status` shows it.")],
) -> None:
    """Continue without a lost master key. Data that needs the key is unreadable until it is configured again."""
    _show(session, session.admin("DELETE", f"/encryption/keys/{quote(key_id, safe='')}"))


def _show(session: Session, listed: dict[str, Any]) -> None:
    rows = [(key["name"], key["key_id"], key["state"], key["here"]) for key in listed["keys"]]
    warnings = _warnings(listed)
    session.show(listed, table(("name", "id", "in the cluster", "on this node"), rows), *warnings)
    if warnings:
        raise typer.Exit(1)


def _warnings(listed: dict[str, Any]) -> list[str]:
    missing = [f"This node lacks {key_id}: add it to encryption.keys." for key_id in listed["missing"]]
    return missing + [f"Keep the retiring keys: {obstacle}" for obstacle in listed["obstacles"]]
