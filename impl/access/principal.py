"""A caller as the evaluator sees it: its names, its policies, and the limits on them. Pure."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, Protocol

import msgspec

from impl.access.names import account_id, canonical_user_id, iam_arn, names_of_account
from impl.access.policy import Policy
from impl.access.policy_conditions import Context, RequestProperties
from impl.base.memoize import memoize

BOUNDARY: Final = "permissions boundary"
SESSION_POLICY: Final = "session policy"
Bindings = tuple[tuple[str, str], ...]
"""The (ARN, unique id) of each user and role in a policy when it was stored (impl/access/iam/bindings.py)."""


class Limit(msgspec.Struct, frozen=True):
    """An upper bound on a caller's rights: a permissions boundary, or the policies of a session or a key.

    A limit grants nothing. It refuses a request unless one of its policies allows it and none denies it.
    """

    kind: str
    policies: tuple[Policy, ...]


class Loan(Protocol):
    """The current rights of a borrower: a caller to whom a component has handed a session of another caller's key.

    A loan grants nothing. The session's requests in a bucket are refused unless the loan allows them, too.
    """

    @property
    def rights(self) -> object:
        """An opaque value that changes whenever anything changes that affects the decisions of `allowing`."""

    def allowing(self, properties: RequestProperties) -> Callable[[str, str | None], bool]:
        """Return a function that says whether the borrower may take an S3 action on a key (None for the bucket)."""


LookUpLoan = Callable[[bytes], Awaitable[Loan]]
"""A function that returns a borrower's current rights, given `IamSession.loan`, or raises InvalidToken."""


@dataclass(frozen=True)
class UncheckedLoan:
    """A loan whose `terms` have not been looked up, and which therefore allows nothing."""

    terms: bytes

    @property
    def rights(self) -> object:
        return self.terms

    def allowing(self, properties: RequestProperties) -> Callable[[str, str | None], bool]:
        return lambda action, key: False


@dataclass(frozen=True, eq=False)
class Principal:
    """A caller as the policy evaluator sees it: an account, a user, a session, a service or an anonymous client.

    Attributes:
        account: The name of the caller's account, or "" if it has none.
        names: The names by which a policy's Principal can denote the caller.
        context: The condition keys that describe the caller.
        policies: The identity-based policies, or None if the caller needs none, like an account or an anonymous client.
        limits: The permissions boundary and the policies of the session or key, which only restrict.
        is_root: Whether the caller derives from a root key, and so is restricted only by `limits`.
        is_operator: Whether `admin:` actions can be granted to the caller.
        loan: The borrower's rights if the caller's session was lent to another caller, and otherwise None.
    """

    account: str
    arn: str
    names: frozenset[str]
    context: Context = field(repr=False)
    policies: tuple[Policy, ...] | None = None
    limits: tuple[Limit, ...] = ()
    is_root: bool = False
    is_operator: bool = False
    loan: Loan | None = None

    @cached_property
    def account_names(self) -> frozenset[str]:
        """The names by which a policy or an ACL can denote the caller's account, or none if it has no account."""
        return names_of_account(self.account) if self.account else frozenset()

    @cached_property
    def all_policies(self) -> tuple[Policy, ...]:
        """The caller's identity-based policies, followed by the policies of its boundary, session and key."""
        return (*(self.policies or ()), *(policy for limit in self.limits for policy in limit.policies))

    @cached_property
    def keys(self) -> frozenset[str]:
        """The lower-case names of the condition keys that the caller's policies and limits use."""
        return frozenset(key for policy in self.all_policies for key in policy.keys)

    @property
    def rights(self) -> object:
        """An opaque value that changes whenever anything about the caller changes that affects access decisions."""
        lent = None if self.loan is None else self.loan.rights
        return self.names, self.context, self.policies, self.limits, self.is_root, self.is_operator, lent

    @property
    def is_account(self) -> bool:
        """Whether the caller acts as its account itself, without any policies or limits. Also true if anonymous."""
        return self.policies is None and not self.limits

    @property
    def stands_for_account(self) -> bool:
        """Whether the caller is an unrestricted key of an account itself, or a session that was vended from one.

        This is false for the sessions of federated users, which are meant for somebody else.
        """
        return self.arn == iam_arn(self.account, "root") and all(each.kind == SESSION_POLICY for each in self.limits)

    @property
    def narrowing(self) -> tuple[Limit, ...]:
        """The limits that come from session and key policies, which are all limits except the permissions boundary."""
        return tuple(limit for limit in self.limits if limit.kind != BOUNDARY)


NOBODY: Final = Principal(
    "",
    "anonymous",
    frozenset(),
    {"aws:principaltype": "Anonymous", "aws:principalaccount": "anonymous", "aws:userid": "anonymous"},
)


def bound_name(arn: str, unique_id: str) -> str:
    """Return a principal name that combines an ARN with a unique id, so that no later entity with that ARN has it."""
    return f"{arn} {unique_id}"


def described(account: str, kind: str, arn: str, unique_id: str) -> Context:
    """Return the condition keys that every authenticated caller has (IAM User Guide, "Principal key values").

    `kind` is the value of `aws:PrincipalType`, such as "User".
    """
    return {
        "aws:principalaccount": account_id(account),
        "aws:principalarn": arn,
        "aws:principalisawsservice": "false",
        "aws:principaltype": kind,
        "aws:userid": unique_id,
    }


@memoize()
def of_account(account: str, access_key_id: str, is_root: bool = False) -> Principal:
    """Return the principal for a key of the account itself, which AWS calls the account's root user.

    `is_root` is a different notion: it marks a key with `root: true`, which may do everything in the cluster.
    """
    arn = iam_arn(account, "root")
    names = names_of_account(account) | {access_key_id, canonical_user_id(access_key_id)}
    context = {**described(account, "Account", arn, account_id(account)), "aws:username": account}
    return Principal(account, arn, names, context, is_root=is_root, is_operator=is_root)


def of_service(name: str, source_arn: str, source_account: str) -> Principal:
    """Return the principal of a service, such as `logging.s3.amazonaws.com`.

    The service acts on behalf of the resource `source_arn`, which belongs to the account named `source_account`.
    """
    context: Context = {
        "aws:principalisawsservice": "true",
        "aws:principalservicename": name,
        "aws:principalservicenameslist": (name,),
        "aws:sourceaccount": account_id(source_account),
        "aws:sourcearn": source_arn,
        "aws:viaawsservice": "false",
    }
    return Principal("", name, frozenset({f"Service {name}"}), context)
