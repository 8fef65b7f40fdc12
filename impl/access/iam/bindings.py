"""Binding of the users and roles that a resource's policy names to the unique ids they have when it is stored.

A user or role that is created later under the same name therefore gains nothing (IAM User Guide, "AWS JSON policy
elements: Principal"). A denial applies both to a later entity of that name and to the original user after a renaming.
"""

import re
from collections.abc import Awaitable, Callable
from typing import Final

from msgspec.structs import replace

from impl.access.iam.account import Account
from impl.access.iam.records import Role, User
from impl.access.policy.parser import Text, or_deny_all
from impl.access.policy.statements import ALLOW, Policy, Statement
from impl.access.principal import Bindings, bound_name
from impl.base.memoize import memoize
from impl.base.s3_errors import MalformedPolicy

FindAccount = Callable[[str], Awaitable[Account | None]]
"""A function that returns the account with a given 12-digit id, or None if the cluster has no such account."""

_ENTITY: Final = re.compile(r"arn:aws:(?:iam|sts)::([0-9]{12}):(user|role|assumed-role)/([^/]*).*", re.DOTALL)


async def bind(policy: Policy, find_account: FindAccount) -> Bindings:
    """Return the (ARN, current unique id) of each user and role that a policy names, to be stored with the policy.

    An ARN in an account that the cluster does not have gets the id "", which matches nobody. Errors from reading
    accounts propagate.

    Raises:
        MalformedPolicy: The policy grants something to a user or role that does not exist.
    """
    granted = {name for statement in policy.statements for name in _grantees(statement)}
    named = {name for statement in policy.statements if statement.principals for name in statement.principals.names}
    bindings = []
    for arn in sorted(named):
        if (parts := _ENTITY.fullmatch(arn)) is None or (parts[2] == "assumed-role" and arn not in granted):
            continue
        if (account := await find_account(parts[1])) is None:
            bindings.append((arn, ""))
            continue
        is_session = parts[2] == "assumed-role"
        entity = account.find(Role, parts[3]) if is_session else account.at(User, arn) or account.at(Role, arn)
        if entity is not None:
            bindings.append((arn, entity.unique_id))
        elif arn in granted:
            raise MalformedPolicy(f"Invalid principal in policy: {arn[:200]} does not exist; create it first")
    return tuple(bindings)


@memoize()
def bound(parser: Callable[[Text, str, bool], Policy], document: Text, name: str, bindings: Bindings) -> Policy:
    """Parse a stored policy, and restrict its grants to the users and roles that `bindings` identifies.

    An entity that was deleted and created again under the same ARN gets no grant. A document that cannot be parsed
    gives a policy that denies everything. `name` is passed to `parser`.
    """
    policy = or_deny_all(parser, document, name)
    if not bindings:
        return policy
    names = {arn: bound_name(arn, unique_id) for arn, unique_id in bindings}

    def rebound(statement: Statement) -> Statement:
        if (principals := statement.principals) is None:
            return statement
        if _grantees(statement):
            meant = frozenset(names.get(each, each) for each in principals.names)
        else:
            meant = principals.names | {id_ for arn, id_ in bindings if arn in principals.names and ":user/" in arn}
        return replace(statement, principals=replace(principals, names=meant))

    return Policy(policy.label, map(rebound, policy.statements), policy.size_bytes)


def _grantees(statement: Statement) -> frozenset[str]:
    """Return the names of the principals to which a statement allows something, or which it exempts from a denial."""
    principals = statement.principals
    return principals.names if principals and (statement.effect is ALLOW or principals.negated) else frozenset()
