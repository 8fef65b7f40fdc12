"""The one evaluator behind every API (IAM User Guide, "Policy evaluation logic"). Pure. In this order:

1. An explicit denial in any policy decides.
2. Each limit must allow the request: the permissions boundary, and the policies of the session or key. Unlike in AWS,
   this also holds if the resource's policy names the caller.
3. In the caller's own account, one permission is enough: in a policy of the caller, or in the resource's policy or ACL
   if that names the caller and not just the account. A role's trust policy must always allow.
4. In another account, both the caller's policies and the resource's policy or ACL must allow.

An account's own keys need no policy. Whatever derives from a root key is bound by its limits only.
"""

from typing import Final, Literal

import msgspec

from impl.access.policy.statements import ALLOW, DENY, SILENT, AccessRequest, Decision, Policy
from impl.access.principal import Principal

_USERNAME: Final = "aws:username"


class Protection(msgspec.Struct, frozen=True):
    """The resource's side of a decision. `is_own`: it belongs to the caller's account. `acl` is what its ACL says.

    `must_allow` is set for a trust policy; `only_denies` if a public access block voids the policy's permissions.
    """

    is_own: bool
    policy: Policy | None = None
    acl: Decision = SILENT
    must_allow: bool = False
    only_denies: bool = False


class Evaluation(msgspec.Struct, frozen=True):
    """A decision, in the terms of AWS's simulator, and its reason: a `policy` that matched, or else `why`."""

    outcome: Literal["allowed", "explicitDeny", "implicitDeny"]
    request: AccessRequest
    policy: Policy | None = None
    why: str = ""

    def __bool__(self) -> bool:
        return self.outcome == "allowed"

    @property
    def reason(self) -> str:
        """The reason as a sentence."""
        if self.policy is None:
            return self.why
        statement = self.policy.deciding(self.request)
        return f"statement {statement.label} of {self.policy.label} {'allows' if self else 'denies'} it"


def evaluate(principal: Principal, request: AccessRequest, protection: Protection) -> Evaluation:
    """Decide a request. Raises InvalidRequest if a policy tests a value that is too long to compare."""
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
    """To other accounts, a caller's user name is that of its account: any tenant can create a user of any name."""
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
    """Rules 3 and 4. `granting` is a policy of the caller that allows the request."""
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
