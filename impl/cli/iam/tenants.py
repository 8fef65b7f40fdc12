"""`amberio tenants`."""

from typing import Annotated

import typer

from impl.cli.declaring import command, group
from impl.cli.iam.client import Iam, exports, listing
from impl.cli.session import Session

app = group("Tenants: accounts with their own buckets, users and policies.")


@command(app, "tenants list", name="list")
def list_all(session: Session) -> None:
    """List all tenants."""
    tenants = Iam(session).every("ListTenants", "Tenants")
    listing(session, tenants, tenant="TenantName", account="AccountId", status="Status", created="CreateDate")


@command(app, "tenants create acme")
def create(
    session: Session,
    name: str,
    accept_grants: Annotated[
        bool, typer.Option("--accept-grants", help="Even if buckets or policies name it already.")
    ] = False,
) -> None:
    """Create a tenant, and print its first key, which may do everything in its account."""
    made = Iam(session).call("CreateTenant", TenantName=name, AcceptGrants=str(accept_grants).lower())
    about = f"# {name} is the account {made['Tenant']['AccountId']}. The secret is not shown again."
    session.show(made, about, exports(made["AccessKey"]))


@command(app, "tenants suspend acme")
def suspend(session: Session, name: str) -> None:
    """Refuse all keys and sessions of a tenant."""
    Iam(session).change("UpdateTenant", f"Suspended {name}.", TenantName=name, Status="Inactive")


@command(app, "tenants resume acme")
def resume(session: Session, name: str) -> None:
    """End a suspension."""
    Iam(session).change("UpdateTenant", f"Resumed {name}.", TenantName=name, Status="Active")


@command(app, "tenants delete acme")
def delete(session: Session, name: str) -> None:
    """Delete a tenant that has no buckets, users, groups, roles or policies left."""
    Iam(session).change("DeleteTenant", f"Deleted the tenant {name}.", TenantName=name)
