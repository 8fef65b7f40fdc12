"""`amberio groups`."""

from impl.cli.declaring import command, group
from impl.cli.iam.client import Force, Iam, Tenant, listing
from impl.cli.session import Session

app = group("Groups: users who share policies.")


@command(app, "groups list", name="list")
def list_all(session: Session, tenant: Tenant = None) -> None:
    """List the account's groups."""
    listing(session, Iam(session, tenant).every("ListGroups", "Groups"), group="GroupName", arn="Arn")


@command(app, "groups create staff")
def create(session: Session, name: str, tenant: Tenant = None) -> None:
    """Create an empty group."""
    Iam(session, tenant).change("CreateGroup", f"Created the group {name}.", GroupName=name)


@command(app, "groups show staff")
def show(session: Session, name: str, tenant: Tenant = None) -> None:
    """Show a group with its policies and users."""
    iam = Iam(session, tenant)
    iam.describe("Group", name, Users=_users(iam, name))


@command(app, "groups add staff ann")
def add(session: Session, name: str, user: str, tenant: Tenant = None) -> None:
    """Add a user to a group."""
    Iam(session, tenant).change("AddUserToGroup", f"Added {user} to {name}.", GroupName=name, UserName=user)


@command(app, "groups remove staff ann")
def remove(session: Session, name: str, user: str, tenant: Tenant = None) -> None:
    """Remove a user from a group."""
    Iam(session, tenant).change("RemoveUserFromGroup", f"Removed {user} from {name}.", GroupName=name, UserName=user)


@command(app, "groups delete staff --force")
def delete(session: Session, name: str, force: Force = False, tenant: Tenant = None) -> None:
    """Delete a group, but not its users."""
    iam = Iam(session, tenant)
    for user in _users(iam, name) if force else ():
        iam.call("RemoveUserFromGroup", GroupName=name, UserName=user)
    iam.delete("Group", name, force)


def _users(iam: Iam, name: str) -> list[str]:
    return [user["UserName"] for user in iam.every("GetGroup", "Users", GroupName=name)]
