"""Calls to IAM and STS, including our own actions and parameters, which botocore would refuse to send."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import urlencode

import msgspec
import typer

from impl.base.text import parse_json, read_text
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
    """A client of the IAM and STS APIs, which acts in the caller's account or in that of `tenant`.

    In all methods, `kind` is "User", "Group" or "Role". A failed request raises CommandError.
    """

    def __init__(self, session: Session, tenant: str | None = None) -> None:
        self._session = session
        self._tenant = tenant

    def call(self, action: str, /, **parameters: object) -> Any:
        """Call an IAM or STS action, and return its decoded JSON result.

        Parameters that are None are left out. Raises CommandError if the call fails.
        """
        given = {"Action": action, "Tenant": self._tenant, **parameters}
        form = urlencode({name: value for name, value in given.items() if value is not None})
        return msgspec.json.decode(self._session.send_form("iam", form.encode()))

    def change(self, action: str, done: str, /, **parameters: object) -> None:
        """Call an action, and print the message `done` or, with --json, the action's result."""
        self._session.show(self.call(action, **parameters), done)

    def every(self, action: str, member: str, /, **parameters: object) -> list[Any]:
        """Call a paginated action, and return the items in the field `member` of all its pages."""
        pages = [self.call(action, MaxItems=1000, **parameters)]
        while pages[-1]["IsTruncated"]:
            pages.append(self.call(action, MaxItems=1000, Marker=pages[-1]["Marker"], **parameters))
        return [item for page in pages for item in page[member]]

    def entity(self, kind: str, name: str) -> Any:
        """Return IAM's description of a user, group or role. `kind` is "User", "Group" or "Role"."""
        return self.call(f"Get{kind}", **{f"{kind}Name": name})[kind]

    def policy_arns(self, scope: str = "All") -> dict[str, str]:
        """Return the ARNs of managed policies by name. The account's own policy hides a built-in namesake.

        `scope` is the parameter Scope of ListPolicies: "Local" selects only the account's own policies.
        """
        found = sorted(self.every("ListPolicies", "Policies", Scope=scope), key=lambda one: one["Arn"], reverse=True)
        return {policy["PolicyName"]: policy["Arn"] for policy in found}

    def policy_arn(self, name: str) -> str:
        """Return the ARN of a managed policy, given its name or ARN. Raises CommandError for an unknown name."""
        if (arn := name if name.startswith("arn:") else self.policy_arns().get(name)) is None:
            raise CommandError(f"there is no policy {name!r}; `amberio iam policies list` shows all")
        return arn

    def policies_of(self, kind: str, name: str) -> dict[str, list[str]]:
        """Return the policies of a user, group or role: ARNs in "AttachedPolicies", names in "InlinePolicies"."""
        about = {f"{kind}Name": name}
        attached = self.every(f"ListAttached{kind}Policies", "AttachedPolicies", **about)
        inline = self.every(f"List{kind}Policies", "PolicyNames", **about)
        return {"AttachedPolicies": [policy["PolicyArn"] for policy in attached], "InlinePolicies": inline}

    def describe(self, kind: str, name: str, **more: list[str]) -> None:
        """Print a user, group or role with its policies."""
        found = self.entity(kind, name) | self.policies_of(kind, name) | more
        self._session.show(found, table(("property", "value"), ((key, _plain(one)) for key, one in found.items())))

    def delete(self, kind: str, name: str, with_policies: bool) -> None:
        """Delete a user, group or role. If `with_policies` is true, first remove its policies from it."""
        about = {f"{kind}Name": name}
        if with_policies:
            policies = self.policies_of(kind, name)
            for arn in policies["AttachedPolicies"]:
                self.call(f"Detach{kind}Policy", PolicyArn=arn, **about)
            for inline in policies["InlinePolicies"]:
                self.call(f"Delete{kind}Policy", PolicyName=inline, **about)
        self.change(f"Delete{kind}", f"Deleted the {kind.lower()} {name}.", **about)


def holder_of(user: str | None, group: str | None, role: str | None) -> tuple[str, str]:
    """Return the kind and the name of the one identity that is given, such as ("User", "ann").

    Raises CommandError unless exactly one of the arguments is given.
    """
    given = [(kind, name) for kind, name in (("User", user), ("Group", group), ("Role", role)) if name]
    if len(given) != 1:
        raise CommandError("give exactly one of --user, --group and --role")
    return given[0]


def listing(session: Session, items: Sequence[Mapping[str, object]], **columns: str) -> None:
    """Print items as a table, or as JSON with --json. `columns` maps each column's title to a field's name."""
    session.show(items, table(tuple(columns), ([item.get(member) for member in columns.values()] for item in items)))


def read_policy(file: Path) -> str:
    """Return the text of a policy file. Raises CommandError unless it is JSON; the server checks the rest."""
    text = read_text(file)
    try:
        parse_json(text)
    except ValueError as error:
        raise CommandError(f"{file}: is not a policy in JSON: {error}") from None
    return text


def exports(keys: Mapping[str, str]) -> str:
    """Return shell lines such as `export AWS_ACCESS_KEY_ID=...` for the credentials in a response of IAM."""
    names = {"AccessKeyId": "ACCESS_KEY_ID", "SecretAccessKey": "SECRET_ACCESS_KEY", "SessionToken": "SESSION_TOKEN"}
    return "\n".join(f"export AWS_{variable}={keys[member]}" for member, variable in names.items() if member in keys)


def _plain(value: object) -> str:
    if isinstance(value, dict):
        return " ".join(map(_plain, value.values()))
    return ", ".join(map(_plain, value)) or "-" if isinstance(value, list) else " ".join(str(value).split())
