"""Calls to IAM and STS, including our own actions and parameters, which botocore would refuse to send."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import urlencode

import msgspec
import typer

from impl.cli.http import CommandError
from impl.cli.output import table
from impl.cli.session import Session

Tenant = Annotated[
    str | None, typer.Option(metavar="NAME", help="Act in this tenant's account, as an operator of the cluster.")
]
Force = Annotated[
    bool, typer.Option("--force", help="First remove the identity's policies, keys and group memberships.")
]
ForUser = Annotated[str | None, typer.Option(metavar="NAME", help="Apply the command to this user.")]
ForGroup = Annotated[str | None, typer.Option(metavar="NAME", help="Apply the command to this group.")]
ForRole = Annotated[str | None, typer.Option(metavar="NAME", help="Apply the command to this role.")]


class Iam:
    """The caller's account, or a tenant's. `kind` is User, Group or Role."""

    def __init__(self, session: Session, tenant: str | None = None) -> None:
        self._session = session
        self._tenant = tenant

    def call(self, action: str, /, **parameters: object) -> Any:
        """The result of an action; parameters that are None are left out. Raises CommandError."""
        given = {"Action": action, "Tenant": self._tenant, **parameters}
        form = urlencode({name: value for name, value in given.items() if value is not None})
        return msgspec.json.decode(self._session.send_form("iam", form.encode()))

    def change(self, action: str, done: str, /, **parameters: object) -> None:
        """Call an action, and print its result or the line `done`."""
        self._session.show(self.call(action, **parameters), done)

    def every(self, action: str, member: str, /, **parameters: object) -> list[Any]:
        """All pages of a list."""
        pages = [self.call(action, MaxItems=1000, **parameters)]
        while pages[-1]["IsTruncated"]:
            pages.append(self.call(action, MaxItems=1000, Marker=pages[-1]["Marker"], **parameters))
        return [item for page in pages for item in page[member]]

    def entity(self, kind: str, name: str) -> Any:
        """A user, group or role."""
        return self.call(f"Get{kind}", **{f"{kind}Name": name})[kind]

    def policy_arns(self, scope: str = "All") -> dict[str, str]:
        """The ARNs of managed policies by name; one of the account hides a built-in one."""
        found = sorted(self.every("ListPolicies", "Policies", Scope=scope), key=lambda one: one["Arn"], reverse=True)
        return {policy["PolicyName"]: policy["Arn"] for policy in found}

    def policy_arn(self, name: str) -> str:
        """The ARN of a managed policy that is given by name or ARN."""
        if (arn := name if name.startswith("arn:") else self.policy_arns().get(name)) is None:
            raise CommandError(f"there is no policy {name!r}; `amberio iam policies list` shows all")
        return arn

    def policies_of(self, kind: str, name: str) -> dict[str, list[str]]:
        """The ARNs of the attached policies of a user, group or role, and the names of its inline ones."""
        about = {f"{kind}Name": name}
        attached = self.every(f"ListAttached{kind}Policies", "AttachedPolicies", **about)
        inline = self.every(f"List{kind}Policies", "PolicyNames", **about)
        return {"AttachedPolicies": [policy["PolicyArn"] for policy in attached], "InlinePolicies": inline}

    def describe(self, kind: str, name: str, **more: list[str]) -> None:
        """Print a user, group or role with its policies."""
        found = self.entity(kind, name) | self.policies_of(kind, name) | more
        self._session.show(found, table(("property", "value"), ((key, _plain(one)) for key, one in found.items())))

    def delete(self, kind: str, name: str, with_policies: bool) -> None:
        """Delete a user, group or role."""
        about = {f"{kind}Name": name}
        if with_policies:
            policies = self.policies_of(kind, name)
            for arn in policies["AttachedPolicies"]:
                self.call(f"Detach{kind}Policy", PolicyArn=arn, **about)
            for inline in policies["InlinePolicies"]:
                self.call(f"Delete{kind}Policy", PolicyName=inline, **about)
        self.change(f"Delete{kind}", f"Deleted the {kind.lower()} {name}.", **about)


def holder_of(user: str | None, group: str | None, role: str | None) -> tuple[str, str]:
    """The kind and the name in the one option that was given."""
    given = [(kind, name) for kind, name in (("User", user), ("Group", group), ("Role", role)) if name]
    if len(given) != 1:
        raise CommandError("give exactly one of --user, --group and --role")
    return given[0]


def listing(session: Session, items: Sequence[Mapping[str, object]], **columns: str) -> None:
    """Print a list; `columns` are the members to show, by title."""
    session.show(items, table(tuple(columns), ([item.get(member) for member in columns.values()] for item in items)))


def read_policy(file: Path) -> str:
    """The text of a policy file, for the server to check."""
    return file.read_text(encoding="utf-8-sig", errors="replace")


def exports(keys: Mapping[str, str]) -> str:
    """Credentials as lines for a shell."""
    names = {"AccessKeyId": "ACCESS_KEY_ID", "SecretAccessKey": "SECRET_ACCESS_KEY", "SessionToken": "SESSION_TOKEN"}
    return "\n".join(f"export AWS_{variable}={keys[member]}" for member, variable in names.items() if member in keys)


def _plain(value: object) -> str:
    if isinstance(value, dict):
        return " ".join(map(_plain, value.values()))
    return ", ".join(map(_plain, value)) or "-" if isinstance(value, list) else " ".join(str(value).split())
