"""The model of authentication, and of what policies allow a principal (docs/operate/security.md#users-and-roles)."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any, Final

from tracegen.amberio.model.identities import BUILT_IN, BUILT_IN_ARN, Entity, Session
from tracegen.amberio.model.policies import effects, listed
from tracegen.amberio.model.request import Check, Request
from tracegen.amberio.model.state import REGION, State
from tracegen.amberio.model.steps import ANONYMOUS, ROOT, Caller, Chosen, Document

DENIED: Final = "403 AccessDenied"
EVERYTHING: Final = {"Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]}
_OF_EVERY_REQUEST: Final = {"aws:RequestedRegion": REGION, "aws:SecureTransport": "false"}


@cache
def canonical_id(account: str) -> str:
    """Return the canonical user id, which identifies the named account in ACLs and lists."""
    return hashlib.sha256(b"" if account == ANONYMOUS else account.encode()).hexdigest()


@cache
def account_id(account: str) -> str:
    """Return the 12-digit id that identifies the named account in ARNs."""
    return f"{int(canonical_id(account), 16) % 10**12:012}"


def iam_arn(account: str, resource: str = "root") -> str:
    """Return the ARN of the named account, or of one of its IAM resources, such as "user/ann"."""
    return f"arn:aws:iam::{account_id(account)}:{resource}"


def names_of(account: str) -> tuple[str, ...]:
    """Return the three ways in which a policy can refer to an account: its name, its id and its ARN."""
    return account, account_id(account), iam_arn(account)


def tag_keys(prefix: str, tags: Mapping[str, str]) -> Document:
    """Convert tags to the condition keys `prefix/name`. Names are put in lower case, since case is ignored."""
    return {f"{prefix}/{name.lower()}": value for name, value in tags.items()}


@dataclass(frozen=True)
class Principal:
    """An authenticated or anonymous caller, with the policies that govern its requests.

    Attributes:
        keys: The IAM condition keys that describe the caller.
        arns: The names by which a policy can match a user or session. An account's own access keys have none.
        policies: The caller's identity policies.
        limits: Sets of policies, each of which must also allow a request: the permissions boundary, and the policies of
            the session or access key.
        is_narrowed: Whether `limits` includes the policy of a session or access key.
    """

    account: str
    keys: Document = field(default_factory=dict)
    arns: tuple[str, ...] = ()
    policies: tuple[Document, ...] = (EVERYTHING,)
    limits: tuple[tuple[Document, ...], ...] = ()
    is_narrowed: bool = False

    @property
    def all_policies(self) -> tuple[Document, ...]:
        """The principal's identity policies, followed by its boundary, access key and session policies."""
        return sum(self.limits, self.policies)

    @property
    def is_root(self) -> bool:
        """Whether the principal is the root account itself, without restrictions, which may do everything."""
        return self.account == ROOT and not self.arns and not self.limits

    def may(self, action: str, resource: str, owner: str, keys: Document | None = None, **protection: Any) -> bool:
        """Return whether the principal may perform an IAM action on a resource of the account `owner`.

        The arguments are the same as for `decide`.
        """
        return self.decide(action, resource, owner, keys, **protection) == "allowed"

    def decide(
        self,
        action: str,
        resource: str,
        owner: str,
        keys: Document | None = None,
        *,
        policy: Document | None = None,
        is_granted: bool = False,
        is_trust: bool = False,
    ) -> str:
        """Evaluate all policies for an IAM action, and return "allowed", "explicitDeny" or "implicitDeny".

        Args:
            resource: The ARN of the resource.
            owner: The name of the account that owns the resource.
            keys: The request's condition keys, in addition to the principal's own.
            policy: The resource's policy, if it has one.
            is_granted: Whether an ACL grants the action.
            is_trust: Whether `policy` is a role's trust policy, which must allow the request even for a root key.
        """
        keys = {**_OF_EVERY_REQUEST, "aws:ResourceAccount": account_id(owner), **self.keys, **(keys or {})}
        seen = {**keys, "aws:username": self.account} if self.arns and self.account != owner else keys
        is_from_root_key = self.account == ROOT and not self.arns and not is_trust
        of_resource = [EVERYTHING] if is_from_root_key else [policy] if policy else []
        own, *limits = (effects(each, action, resource, keys) for each in (self.policies, *self.limits))
        to_caller = effects(of_resource, action, resource, seen, ("*", *self.arns))
        to_account = effects(of_resource, action, resource, seen, names_of(self.account))
        if "Deny" in own.union(to_caller, to_account, *limits):
            return "explicitDeny"
        if self.account == owner and (owner == ROOT or not action.startswith("admin:")):
            is_allowed = bool(to_caller or is_granted or (own and (to_account or not is_trust)))
        else:
            is_allowed = bool(own and (to_caller or to_account or is_granted))
        return "allowed" if is_allowed and all(limits) else "implicitDeny"


def authorize_admin(request: Request, action: str = "") -> None:
    """End the rule with AccessDenied unless the caller may perform an `admin:` action.

    The default action is the name of the request's operation. Only the operator's account has such rights.
    """
    action = action or request.step.operation
    request.checked.append(check := Check(action, {}, principal_of(request).may(action, "*", ROOT)))
    request.require(check.is_allowed, DENIED)


def principal_of(request: Request) -> Principal:
    """Authenticate a request, and return its caller, who may be anonymous.

    Raises:
        Refusal: The access key or session is unknown, revoked or expired.
    """
    state, caller = request.state, request.step.caller
    if session := state.sessions.get(caller):
        request.check(state.day <= session.last_day, "400 ExpiredToken")
    principal = _of_session(state, session) if session else _of_key(state, caller)
    revoked = "400 InvalidToken" if session else "403 InvalidAccessKeyId"
    principal = request.require(
        principal, "403 InvalidClientTokenId" if request.step.api in ("iam", "sts") else revoked
    )
    return request.fail("400 ExpiredToken") if session and state.day > session.last_day else principal


def issued_keys(state: State) -> dict[Caller, str]:
    """Map each issued access key or session whose secret reached a client to its account.

    Keys and sessions that are no longer valid are included.
    """
    accounts = {key_id: each.account for held in (state.access_keys, state.sessions) for key_id, each in held.items()}
    return {key_id: each for key_id, each in accounts.items() if getattr(key_id, "name", "") == "AccessKeyId"}


def is_in_service(state: State, account: str) -> bool:
    """Return whether an account is usable, which it is unless it is a suspended or deleted tenant."""
    return account not in state.tenants or state.tenants[account].status == "Active"


def entity_at(state: State, arn: str, account: str = "") -> Entity | None:
    """Return the IAM entity with exactly this ARN, or None.

    If `account` is given, only its entities and the built-in policies are searched.
    """
    found = (each for each in state.entities.values() if each.arn == arn and account in ("", each.account))
    return next(found, BUILT_IN.get(arn))


def bind(request: Request, policy: Document | str, malformed: str) -> dict[str, Chosen]:
    """Return the current ids, by ARN, of the users and roles that a new policy names as principals.

    Args:
        policy: The policy document. A string stands for a malformed policy, and ends the rule.
        malformed: The request's error if the policy is malformed, or grants to a user or role that does not exist.
    """
    bindings = {}
    for statement in request.fail(malformed) if isinstance(policy, str) else policy["Statement"]:
        for arn in (each for each in listed(statement["Principal"]) if ":user/" in each or ":role/" in each):
            if entity := entity_at(request.state, arn):
                bindings[arn] = entity.id
            request.check(entity or statement["Effect"] == "Deny", malformed)
    return bindings


def bound(policy: Document, bindings: Mapping[str, Chosen]) -> Document:
    """Return a resource policy as it is enforced, with its principals tied to the ids that `bind` recorded.

    A grant applies only if both the caller's ARN and id match. A denial applies if either matches.
    """

    def meant(name: str, effect: str) -> list[str]:
        if name not in bindings:
            return [name]
        return [f"{name} {bindings[name]}"] if effect == "Allow" else [name, str(bindings[name])]

    statements = [
        {**each, "Principal": [one for name in listed(each["Principal"]) for one in meant(name, each["Effect"])]}
        for each in policy["Statement"]
    ]
    return {"Statement": statements}


@cache
def of_account(account: str) -> Principal:
    """Return the principal for an account's own access key, or for the anonymous caller."""
    if account == ANONYMOUS:
        return Principal(ANONYMOUS, {"aws:PrincipalType": "Anonymous", "aws:PrincipalAccount": ANONYMOUS})
    keys = {"aws:PrincipalAccount": account_id(account), "aws:PrincipalArn": iam_arn(account), "aws:username": account}
    return Principal(account, {"aws:PrincipalType": "Account", "aws:userid": account_id(account), **keys})


def of_entity(state: State, entity: Entity) -> Principal:
    """Return the principal for an IAM user or role, or for a group in the policy simulator.

    A user also gets the policies of its groups.
    """
    keys = {
        "aws:PrincipalAccount": account_id(entity.account),
        "aws:PrincipalArn": entity.arn,
        "aws:PrincipalType": "AssumedRole" if entity.kind == "Role" else "User",
        "aws:userid": entity.id,
        **({"aws:username": entity.name} if entity.kind == "User" else {}),
        **tag_keys("aws:PrincipalTag", entity.tags),
    }
    holders = (entity, *(state.entities[each] for each in entity.groups))
    policies = tuple(each for holder in holders for each in holder.inline.values())
    policies += tuple(_in_force(state, arn) for holder in holders for arn in holder.attached)
    limits = ((_in_force(state, entity.boundary),),) if entity.boundary else ()
    return Principal(entity.account, keys, (entity.arn, str(entity.id), f"{entity.arn} {entity.id}"), policies, limits)


def _of_key(state: State, key_id: Caller, role: Entity | None = None) -> Principal | None:
    """Return the principal for an access key's owner or its assumed `role`, or None if the key is invalid.

    If the key has a policy of its own, that policy restricts the principal.
    """
    if isinstance(key_id, str):
        return of_entity(state, role) if role else of_account(key_id)
    key = state.access_keys.get(key_id)
    if not key or key.status != "Active" or not is_in_service(state, key.account):
        return None
    entity = role or (state.entities[key.user] if key.user else None)
    owner = of_entity(state, entity) if entity else of_account(key.account)
    return replace(owner, limits=(*owner.limits, (key.policy,)), is_narrowed=True) if key.policy else owner


def _of_session(state: State, session: Session) -> Principal | None:
    """Return the principal for a session, or None if its key, its provider or a role in its chain is invalid."""
    needed = [state.entities.get(each) for each in (session.provider, *session.roles) if each]
    parent = _of_key(state, session.origin, needed[-1] if needed else None)
    if not parent or not all(each and is_in_service(state, each.account) for each in needed):
        return None
    limits = tuple(tuple(_in_force(state, each) for each in limit) for limit in session.limits)
    keys = {
        **parent.keys,
        **session.keys,
        **tag_keys("aws:PrincipalTag", session.tags),
        "aws:MultiFactorAuthPresent": "false",
    }
    return replace(parent, keys=keys, limits=parent.limits + limits, is_narrowed=parent.is_narrowed or bool(limits))


def _in_force(state: State, policy: Document | str) -> Document:
    """Resolve a managed policy's ARN to its default version, or return a policy document unchanged.

    A policy that has been deleted denies everything.
    """
    if not isinstance(policy, str):
        return policy
    managed = entity_at(state, policy) or BUILT_IN[f"{BUILT_IN_ARN}AWSDenyAll"]
    return managed.versions[managed.fields["DefaultVersionId"]].document
