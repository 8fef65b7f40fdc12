"""Who a request comes from, and what policies allow that principal (docs/operate/iam.md)."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any, Final

from tracegen.systems.amberio.model.identities import BUILT_IN, BUILT_IN_ARN, Entity, Session
from tracegen.systems.amberio.model.policies import effects, listed
from tracegen.systems.amberio.model.request import Request
from tracegen.systems.amberio.model.state import REGION, State
from tracegen.systems.amberio.model.steps import ANONYMOUS, ROOT, Caller, Chosen, Document

DENIED: Final = "403 AccessDenied"
EVERYTHING: Final = {"Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]}
_OF_EVERY_REQUEST: Final = {"aws:RequestedRegion": REGION, "aws:SecureTransport": "false"}


@cache
def canonical_id(account: str) -> str:
    """The id of an account in ACLs and lists."""
    return hashlib.sha256(b"" if account == ANONYMOUS else account.encode()).hexdigest()


@cache
def account_id(account: str) -> str:
    """The id of an account in ARNs."""
    return f"{int(canonical_id(account), 16) % 10**12:012}"


def iam_arn(account: str, resource: str = "root") -> str:
    """The ARN of an account, or of something in its IAM."""
    return f"arn:aws:iam::{account_id(account)}:{resource}"


def names_of(account: str) -> tuple[str, ...]:
    """The names by which a policy means an account."""
    return account, account_id(account), iam_arn(account)


def tag_keys(prefix: str, tags: Mapping[str, str]) -> Document:
    """Tags as condition keys, in which case does not count."""
    return {f"{prefix}/{name.lower()}": value for name, value in tags.items()}


@dataclass(frozen=True)
class Principal:
    """`arns` name a user or session; the keys of an account itself have none. `keys` are its condition keys.

    Each of the `limits` must allow a request, too: its boundary, and the policies of its session or key. With one of
    the latter, it `is_narrowed`.
    """

    account: str
    keys: Document = field(default_factory=dict)
    arns: tuple[str, ...] = ()
    policies: tuple[Document, ...] = (EVERYTHING,)
    limits: tuple[tuple[Document, ...], ...] = ()
    is_narrowed: bool = False

    @property
    def all_policies(self) -> tuple[Document, ...]:
        """Its own, and those of its limits."""
        return sum(self.limits, self.policies)

    @property
    def is_root(self) -> bool:
        """Is it the operator, who may do everything?"""
        return self.account == ROOT and not self.arns and not self.limits

    def may(self, action: str, resource: str, owner: str, keys: Document | None = None, **protection: Any) -> bool:
        """Does `decide` allow it?"""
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
        """Decide on a resource of the account `owner`, which has this `policy`, and an ACL that `is_granted`.

        A policy that `is_trust` must allow the request, even that of a root key.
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
    """Require an `admin:` action, by default that of the operation's name. Only the operator's account has them."""
    request.require(principal_of(request).may(action or request.step.operation, "*", ROOT), DENIED)


def principal_of(request: Request) -> Principal:
    """Authenticate a request."""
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
    """The account of each key and session whose secret a client has got, even if it is no longer valid."""
    accounts = {key_id: each.account for held in (state.access_keys, state.sessions) for key_id, each in held.items()}
    return {key_id: each for key_id, each in accounts.items() if getattr(key_id, "name", "") == "AccessKeyId"}


def is_in_service(state: State, account: str) -> bool:
    """False for a tenant that is suspended or deleted."""
    return account not in state.tenants or state.tenants[account].status == "Active"


def entity_at(state: State, arn: str, account: str = "") -> Entity | None:
    """The entity with exactly this ARN: in this account, or in any. Built-in policies are in all."""
    found = (each for each in state.entities.values() if each.arn == arn and account in ("", each.account))
    return next(found, BUILT_IN.get(arn))


def bind(request: Request, policy: Document | str, malformed: str) -> dict[str, Chosen]:
    """The ids of the users and roles that a new policy names. Those that it grants to must exist."""
    bindings = {}
    for statement in request.fail(malformed) if isinstance(policy, str) else policy["Statement"]:
        for arn in (each for each in listed(statement["Principal"]) if ":user/" in each or ":role/" in each):
            if entity := entity_at(request.state, arn):
                bindings[arn] = entity.id
            request.check(entity or statement["Effect"] == "Deny", malformed)
    return bindings


def bound(policy: Document, bindings: Mapping[str, Chosen]) -> Document:
    """A policy as it is enforced: a grant needs both the ARN and the id, and a denial either."""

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
    """An account itself, or the anonymous caller."""
    if account == ANONYMOUS:
        return Principal(ANONYMOUS, {"aws:PrincipalType": "Anonymous", "aws:PrincipalAccount": ANONYMOUS})
    keys = {"aws:PrincipalAccount": account_id(account), "aws:PrincipalArn": iam_arn(account), "aws:username": account}
    return Principal(account, {"aws:PrincipalType": "Account", "aws:userid": account_id(account), **keys})


def of_entity(state: State, entity: Entity) -> Principal:
    """A user with its groups, or a role; in a simulation also a group."""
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
    """The owner of a valid key, or a role that it has assumed, within the key's own policy."""
    if isinstance(key_id, str):
        return of_entity(state, role) if role else of_account(key_id)
    key = state.access_keys.get(key_id)
    if not key or key.status != "Active" or not is_in_service(state, key.account):
        return None
    entity = role or (state.entities[key.user] if key.user else None)
    owner = of_entity(state, entity) if entity else of_account(key.account)
    return replace(owner, limits=(*owner.limits, (key.policy,)), is_narrowed=True) if key.policy else owner


def _of_session(state: State, session: Session) -> Principal | None:
    """A session ends with its key, with its provider, and with each role on its way."""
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
    """For an ARN, the default version of that policy. One that has been deleted denies everything."""
    if not isinstance(policy, str):
        return policy
    managed = entity_at(state, policy) or BUILT_IN[f"{BUILT_IN_ARN}AWSDenyAll"]
    return managed.versions[managed.fields["DefaultVersionId"]].document
