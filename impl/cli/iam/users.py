"""`amberio users`."""

from typing import Annotated

import typer

from impl.cli.declaring import command, group
from impl.cli.iam.client import Force, Iam, Tenant, listing
from impl.cli.session import Session

app = group("Users: people and programs with keys and rights of their own.")


@command(app, "users list", name="list")
def list_all(session: Session, tenant: Tenant = None) -> None:
    """List the account's users."""
    listing(session, Iam(session, tenant).every("ListUsers", "Users"), user="UserName", created="CreateDate", arn="Arn")


@command(app, "users create ann", "users create ann --boundary AmazonS3FullAccess")
def create(
    session: Session,
    name: str,
    boundary: Annotated[str | None, typer.Option(metavar="POLICY", help="The most that it can be allowed.")] = None,
    tenant: Tenant = None,
) -> None:
    """Create a user, without keys and without rights."""
    iam, done = Iam(session, tenant), f"Created the user {name}, without keys and without rights."
    iam.change("CreateUser", done, UserName=name, PermissionsBoundary=boundary and iam.policy_arn(boundary))


@command(app, "users show ann")
def show(session: Session, name: str, tenant: Tenant = None) -> None:
    """Show a user with its policies, groups and keys."""
    iam = Iam(session, tenant)
    iam.describe("User", name, Groups=_groups(iam, name), AccessKeys=_keys(iam, name))


@command(app, "users delete ann --force")
def delete(session: Session, name: str, force: Force = False, tenant: Tenant = None) -> None:
    """Delete a user. What it has written stays with the account."""
    iam = Iam(session, tenant)
    if force:
        for key in _keys(iam, name):  # first, as it may be a group that denies something
            iam.call("DeleteAccessKey", UserName=name, AccessKeyId=key)
        for each in _groups(iam, name):
            iam.call("RemoveUserFromGroup", UserName=name, GroupName=each)
    iam.delete("User", name, force)


def _groups(iam: Iam, user: str) -> list[str]:
    return [each["GroupName"] for each in iam.every("ListGroupsForUser", "Groups", UserName=user)]


def _keys(iam: Iam, user: str) -> list[str]:
    return [each["AccessKeyId"] for each in iam.every("ListAccessKeys", "AccessKeyMetadata", UserName=user)]
