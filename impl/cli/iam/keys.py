"""`amberio keys`."""

from pathlib import Path
from typing import Annotated

import typer

from impl.cli.declaring import command, group
from impl.cli.iam.client import Iam, Tenant, exports, listing, read_policy
from impl.cli.session import Session

app = group("Access keys of users and tenants.")
Owner = Annotated[str | None, typer.Argument(help="By default yourself, or the tenant.")]


@command(app, "keys list ann", name="list")
def list_all(session: Session, user: Owner = None, tenant: Tenant = None) -> None:
    """List a user's keys."""
    keys = Iam(session, tenant).every("ListAccessKeys", "AccessKeyMetadata", UserName=user)
    listing(session, keys, key="AccessKeyId", status="Status", created="CreateDate")


@command(app, "keys create ann", "keys create ann --policy backup.json")
def create(
    session: Session,
    user: Owner = None,
    policy: Annotated[Path | None, typer.Option(metavar="FILE", help="Limit the key to this policy, too.")] = None,
    tenant: Tenant = None,
) -> None:
    """Create a key, and print it for a shell."""
    key = Iam(session, tenant).call("CreateAccessKey", UserName=user, Policy=policy and read_policy(policy))[
        "AccessKey"
    ]
    session.show(key, "# The secret is not shown again.", exports(key))


@command(app, "keys disable AKIAEXAMPLE ann")
def disable(session: Session, key: str, user: Owner = None, tenant: Tenant = None) -> None:
    """Make all nodes refuse a key, its sessions and its presigned URLs."""
    Iam(session, tenant).change(
        "UpdateAccessKey", f"Disabled {key}.", UserName=user, AccessKeyId=key, Status="Inactive"
    )


@command(app, "keys enable AKIAEXAMPLE ann")
def enable(session: Session, key: str, user: Owner = None, tenant: Tenant = None) -> None:
    """Make a disabled key valid again."""
    Iam(session, tenant).change("UpdateAccessKey", f"Enabled {key}.", UserName=user, AccessKeyId=key, Status="Active")


@command(app, "keys delete AKIAEXAMPLE ann")
def delete(session: Session, key: str, user: Owner = None, tenant: Tenant = None) -> None:
    """Revoke a key for good."""
    Iam(session, tenant).change("DeleteAccessKey", f"Deleted {key}.", UserName=user, AccessKeyId=key)
