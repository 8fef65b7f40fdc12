"""A caller as the evaluator sees it: its names, its policies, and the limits on them. Pure."""

from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

import msgspec

from impl.access.names import account_id, canonical_user_id, iam_arn, names_of_account
from impl.access.policy import Policy
from impl.access.policy_conditions import Context
from impl.base.memoize import memoize

BOUNDARY: Final = "permissions boundary"
Bindings = tuple[tuple[str, str], ...]
"""The ARNs of users and roles in a policy, each with the unique id that it meant (impl/access/iam/bindings.py)."""


class Limit(msgspec.Struct, frozen=True):
    """Policies that grant nothing, but of which one must allow a request: a boundary, or those of a session or key."""

    kind: str
    policies: tuple[Policy, ...]


@dataclass(frozen=True, eq=False)
class Principal:
    """An account, one of its users, or a session. `context` has the condition keys that describe it.

    `policies` is None for a caller that needs none: the account itself, or an anonymous client. `is_root`: it derives
    from a root key, and is bound only by its `limits`. `is_operator`: `admin:` actions can be granted to it.
    """

    account: str
    arn: str
    names: frozenset[str]
    context: Context = field(repr=False)
    policies: tuple[Policy, ...] | None = None
    limits: tuple[Limit, ...] = ()
    is_root: bool = False
    is_operator: bool = False

    @cached_property
    def account_names(self) -> frozenset[str]:
        """The names of its account."""
        return names_of_account(self.account) if self.account else frozenset()

    @cached_property
    def all_policies(self) -> tuple[Policy, ...]:
        """Its own policies, and those of its limits."""
        return (*(self.policies or ()), *(policy for limit in self.limits for policy in limit.policies))

    @cached_property
    def keys(self) -> frozenset[str]:
        """The condition keys that its policies depend on."""
        return frozenset(key for policy in self.all_policies for key in policy.keys)

    @property
    def rights(self) -> object:
        """A value that changes whenever any input to its access decisions does."""
        return self.names, self.context, self.policies, self.limits, self.is_root, self.is_operator

    @property
    def is_account(self) -> bool:
        """Whether it has all the rights of its account."""
        return self.policies is None and not self.limits

    @property
    def narrowing(self) -> tuple[Limit, ...]:
        """The limits that give a session or a key fewer rights than the user, role or account behind it."""
        return tuple(limit for limit in self.limits if limit.kind != BOUNDARY)


NOBODY: Final = Principal(
    "",
    "anonymous",
    frozenset(),
    {"aws:principaltype": "Anonymous", "aws:principalaccount": "anonymous", "aws:userid": "anonymous"},
)


def bound_name(arn: str, unique_id: str) -> str:
    """A name of a user, a role or a role's session that no later one with this ARN has."""
    return f"{arn} {unique_id}"


def described(account: str, kind: str, arn: str, unique_id: str) -> Context:
    """The condition keys that every authenticated caller has (IAM User Guide, "Principal key values")."""
    return {
        "aws:principalaccount": account_id(account),
        "aws:principalarn": arn,
        "aws:principalisawsservice": "false",
        "aws:principaltype": kind,
        "aws:userid": unique_id,
    }


@memoize()
def of_account(account: str, access_key_id: str, is_root: bool = False) -> Principal:
    """The account itself, which AWS calls its root user."""
    arn = iam_arn(account, "root")
    names = names_of_account(account) | {access_key_id, canonical_user_id(access_key_id)}
    context = {**described(account, "Account", arn, account_id(account)), "aws:username": account}
    return Principal(account, arn, names, context, is_root=is_root, is_operator=is_root)


def of_service(name: str, source_arn: str, source_account: str) -> Principal:
    """A service principal, such as `logging.s3.amazonaws.com`, that acts for a resource of an account."""
    context: Context = {
        "aws:principalisawsservice": "true",
        "aws:principalservicename": name,
        "aws:principalservicenameslist": (name,),
        "aws:sourceaccount": account_id(source_account),
        "aws:sourcearn": source_arn,
        "aws:viaawsservice": "false",
    }
    return Principal("", name, frozenset({f"Service {name}"}), context)
