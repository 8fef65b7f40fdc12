"""`amberio roles`."""

import json
from pathlib import Path
from typing import Annotated

import typer

from impl.cli.declaring import command, group
from impl.cli.iam.client import Force, Iam, Tenant, exports, listing, read_policy
from impl.cli.session import CommandError, Session

app = group("Roles: rights that trusted callers take on for a while.")


@command(app, "roles list", name="list")
def list_all(session: Session, tenant: Tenant = None) -> None:
    """List the account's roles."""
    listing(session, Iam(session, tenant).every("ListRoles", "Roles"), role="RoleName", arn="Arn")


@command(app, "roles create auditor --trust-user ann", "roles create deploy --trust github.json")
def create(
    session: Session,
    name: str,
    *,
    trust: Annotated[Path | None, typer.Option(metavar="FILE", help="A trust policy.")] = None,
    trust_user: Annotated[list[str] | None, typer.Option(metavar="NAME", help="A user who may assume it.")] = None,
    hours: Annotated[int, typer.Option(help="The longest session.")] = 1,
    tenant: Tenant = None,
) -> None:
    """Create a role, without rights."""
    if bool(trust) == bool(trust_user):
        raise CommandError("say who may assume the role, with either --trust or --trust-user")
    iam = Iam(session, tenant)
    users = [iam.entity("User", user)["Arn"] for user in trust_user or ()]
    statement = {"Effect": "Allow", "Principal": {"AWS": users}, "Action": "sts:AssumeRole"}
    document = read_policy(trust) if trust else json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    done = f"Created the role {name}."
    iam.change("CreateRole", done, RoleName=name, AssumeRolePolicyDocument=document, MaxSessionDuration=hours * 3600)


@command(app, "roles show auditor")
def show(session: Session, name: str, tenant: Tenant = None) -> None:
    """Show a role with its policies."""
    Iam(session, tenant).describe("Role", name)


@command(app, "roles assume auditor --minutes 30")
def assume(
    session: Session,
    role: Annotated[str, typer.Argument(help="Its name, or its ARN.")],
    minutes: Annotated[int, typer.Option(help="How long the session lasts.")] = 60,
    policy: Annotated[Path | None, typer.Option(metavar="FILE", help="Limit the session to this policy.")] = None,
) -> None:
    """Print temporary credentials for a shell."""
    iam = Iam(session)
    caller = iam.call("GetCallerIdentity")
    keys = iam.call(
        "AssumeRole",
        RoleArn=role if role.startswith("arn:") else f"arn:aws:iam::{caller['Account']}:role/{role}",
        RoleSessionName=caller["UserId"].rpartition(":")[2],
        DurationSeconds=minutes * 60,
        Policy=policy and read_policy(policy),
    )["Credentials"]
    session.show(keys, f"# Valid until {keys['Expiration']}.", exports(keys))


@command(app, "roles delete auditor --force")
def delete(session: Session, name: str, force: Force = False, tenant: Tenant = None) -> None:
    """Delete a role, which ends its sessions."""
    Iam(session, tenant).delete("Role", name, force)
