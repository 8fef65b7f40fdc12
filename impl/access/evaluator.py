"""The policy evaluator that every API uses (IAM User Guide, "Policy evaluation logic"). It does no I/O.

The rules apply in this order:

1. An explicit denial in any policy refuses the request.
2. Each *limit* must allow the request: the permissions boundary, and the policies of the session or key. Unlike in AWS,
   this also holds if the resource's policy names the caller.
3. Within the caller's own account, one permission is enough. It can be in a policy of the caller, or in the resource's
   policy or ACL if that names the caller and not just the account. A role's trust policy must always allow the request.
4. Across accounts, both the caller's policies and the resource's policy or ACL must allow the request.

An account's own keys need no policy. A session that derives from a root key is restricted only by its limits.
"""

from typing import Final, Literal

import msgspec

from impl.access.policy.statements import ALLOW, DENY, SILENT, AccessRequest, Decision, Policy
from impl.access.principal import Principal

_USERNAME: Final = "aws:username"


class Protection(msgspec.Struct, frozen=True):
    """The resource's inputs to an access decision.

    Attributes:
        is_own: Whether the resource belongs to the caller's account.
        policy: The resource's policy, or None if it has none.
        acl: The decision of the resource's ACL for this request.
        must_allow: Whether `policy` must allow the request even within the account, as a trust policy must.
        only_denies: Whether Block Public Access disables the policy's grants to callers outside the account.
    """

    is_own: bool
    policy: Policy | None = None
    acl: Decision = SILENT
    must_allow: bool = False
    only_denies: bool = False


class Evaluation(msgspec.Struct, frozen=True):
    """The result of an access decision. In a Boolean context, it is true if the request is allowed.

    `outcome` uses the terms of AWS's policy simulator. `policy` is the policy that decided. If that is None, `why`
    gives the reason.
    """

    outcome: Literal["allowed", "explicitDeny", "implicitDeny"]
    request: AccessRequest
    policy: Policy | None = None
    why: str = ""

    def __bool__(self) -> bool:
        return self.outcome == "allowed"

    @property
    def reason(self) -> str:
        """The explanation of the outcome, such as "statement 2 of the bucket's policy denies it"."""
        if self.policy is None:
            return self.why
        statement = self.policy.deciding(self.request)
        return f"statement {statement.label} of {self.policy.label} {'allows' if self else 'denies'} it"


def evaluate(principal: Principal, request: AccessRequest, protection: Protection) -> Evaluation:
    """Decide a request from the caller's policies and limits, and the resource's policy and ACL.

    A denial is returned, not raised. The module's docstring gives the rules.

    Raises:
        InvalidRequest: A policy tests a value that is too long to compare.
    """
    granting = None
    for policy in principal.policies or ():
        decision = policy.decide(request)
        if decision is DENY:
            return Evaluation("explicitDeny", request, policy)
        if decision is ALLOW:
            granting = policy
    by_resource = SILENT
    if protection.policy is not None and not principal.is_root:
        seen = request if protection.is_own else _seen_by_others(principal, request, protection.policy)
        by_resource = protection.policy.decide(seen)
        if by_resource is DENY:
            return Evaluation("explicitDeny", seen, protection.policy)
    if principal.limits and (refusal := _outside_limits(principal, request)) is not None:
        return refusal
    return _granted(principal, request, protection, granting, by_resource)


def _seen_by_others(principal: Principal, request: AccessRequest, policy: Policy) -> AccessRequest:
    """Return the request as another account's policy sees it, with `aws:username` set to the caller's account.

    A user's own name cannot be trusted there, because any tenant can create a user with any name.
    """
    if principal.policies is None or _USERNAME not in policy.keys:
        return request
    return msgspec.structs.replace(request, context={**request.context, _USERNAME: principal.account})


def _outside_limits(principal: Principal, request: AccessRequest) -> Evaluation | None:
    refusal = None
    for limit in principal.limits:
        decisions = [policy.decide(request) for policy in limit.policies]
        if DENY in decisions:
            return Evaluation("explicitDeny", request, limit.policies[decisions.index(DENY)])
        if ALLOW not in decisions:
            refusal = Evaluation("implicitDeny", request, why=f"no {limit.kind} allows it")
    return refusal


def _granted(
    principal: Principal, request: AccessRequest, protection: Protection, granting: Policy | None, by_resource: Decision
) -> Evaluation:
    """Decide whether anything grants a request that no policy or limit has refused (rules 3 and 4 above).

    `granting` is a policy of the caller that allows the request, or None if there is none.
    """
    if principal.is_root:
        return Evaluation("allowed", request, why="root keys may do everything")
    if protection.must_allow and not by_resource:
        return Evaluation("implicitDeny", request, why="the role's trust policy does not allow it")
    if not protection.is_own and not protection.acl:
        if not by_resource:
            return Evaluation("implicitDeny", request, why="no policy or ACL of the resource's owner allows it")
        if protection.only_denies:
            return Evaluation(
                "implicitDeny", request, why="the bucket's policy is public, and public access is blocked"
            )
    if granting is not None:
        return Evaluation("allowed", request, granting)
    if principal.policies is None and protection.is_own:
        return Evaluation("allowed", request, why="the resource belongs to this account")
    if (principal.policies is None or protection.is_own) and ALLOW in (by_resource, protection.acl):
        return Evaluation("allowed", request, protection.policy if by_resource else None, "an ACL allows it")
    return Evaluation("implicitDeny", request, why="no identity-based policy allows it")
