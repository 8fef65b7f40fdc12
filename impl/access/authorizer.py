"""Authorization of requests: `Authorizer` handles requests within a bucket, and `require` handles all others.

Both call the evaluator (evaluator.py), and add these rules:

1. Keys with `root: true` may do everything. If the configuration sets `s3.anonymous`, so may every client of S3.
2. A bucket and everything in it belong to the account that created the bucket, regardless of who wrote the objects. A
   bucket that was created anonymously belongs only to root keys.
3. The denials in a bucket's policy also apply to its owner. However, the account's own keys can always read, replace
   and delete the policy itself, so that no bucket is locked forever.
4. ACLs apply unless the bucket's ownership controls disable them. Public ACLs apply unless public access is blocked.
5. The cluster itself, which is the resource of `admin:` actions, belongs to the accounts that have only root keys.
6. A session that was lent to another caller allows nothing that this borrower may no longer do (`Loan`).
7. A bucket's restrictions override every grant. They do not apply to the bucket's owner or to root keys.
"""

from collections.abc import Callable, Mapping
from typing import Final, Generic, Protocol, TypeVar

import msgspec

from impl.access.acl import (
    ALL_USERS,
    BY_BUCKET,
    BY_OBJECT,
    FULL_CONTROL,
    PRIVATE,
    Acl,
    Grant,
    PublicAccessBlockConfiguration,
)
from impl.access.condition_keys import EXISTING_TAG, is_set_for
from impl.access.credentials import Identity
from impl.access.denials import Denied
from impl.access.evaluator import Evaluation, Protection, evaluate
from impl.access.names import ON_STORED, OWNERS_ALWAYS, account_id, canonical_user_id, resource_of
from impl.access.policy import AccessRequest, Decision, Policy
from impl.access.policy.conditions import VALUE_CHARS_MAX, PolicyCondition
from impl.access.policy.statements import SILENT
from impl.access.policy_conditions import Context, RequestProperties, context, of_tags
from impl.access.principal import Principal
from impl.access.restrictions import Restriction, is_among
from impl.base.s3_errors import AccessDenied, InvalidRequest

PAYER: Final = "x-amz-request-payer"
_NOTHING_KNOWN: Final[Context] = {}


class ProtectedBucket(Protocol):
    """The properties of a bucket on which access decisions depend.

    `owner` is an account name, or "" if the bucket has no owner. `has_acls` is false if the bucket's ownership controls
    disable ACLs. `blocked` holds its Block Public Access settings.
    """

    @property
    def name(self) -> str: ...
    @property
    def owner(self) -> str: ...
    @property
    def policy(self) -> Policy | None: ...
    @property
    def acl(self) -> Acl: ...
    @property
    def has_acls(self) -> bool: ...
    @property
    def blocked(self) -> PublicAccessBlockConfiguration: ...
    @property
    def restrictions(self) -> tuple[Restriction, ...]: ...


B = TypeVar("B", bound=ProtectedBucket)


class StoredObject(msgspec.Struct, frozen=True):
    """The ACL and tags of an object or version, on which access decisions can depend.

    If `lacks_tags` is true, the tags are unknown, and conditions on them are decided against the caller.
    """

    acl: Acl = PRIVATE
    tags: Mapping[str, str] = {}
    lacks_tags: bool = False


NEW_OBJECT: Final = StoredObject()
"""The value to pass as `stored` for an object that the request is about to create."""


def check_owner(header: str, expected: str | None, owner: str) -> None:
    """Raise `AccessDenied` if a bucket's owner is not the one that the client expects.

    Args:
        header: The name of the header that carries the expectation, for the error message.
        expected: The expected account name, account id or canonical user id, or None to skip the check.
        owner: The name of the account that owns the bucket.
    """
    if expected is not None and expected not in (owner, canonical_user_id(owner), account_id(owner)):
        raise AccessDenied(f"Access Denied: {header} is {expected[:128]}, who is not the owner")


def check_payer(identity: Identity, owner: str, payer: str | None) -> bool:
    """Return whether a caller pays for a request to a Requester Pays bucket of the account `owner`.

    Nobody is billed, but callers other than the owner and root keys must agree to pay, as in S3.

    Raises:
        AccessDenied: The caller must pay, but is anonymous, or `payer`, the value of the header PAYER, does not agree.
    """
    if identity.root or identity.owner == owner:
        return False
    if identity.anonymous or (payer or "").lower() != "requester":
        raise AccessDenied(f"Requesters pay for this bucket: sign the request, and send {PAYER}: requester.")
    return True


def request_of(
    principal: Principal, action: str, resource: str, owner: str, properties: RequestProperties
) -> AccessRequest:
    """Build the evaluator's request for an action on a resource (an ARN) that belongs to the account `owner`."""
    known = context(action, properties, principal.context, owner)
    return AccessRequest(action, resource, principal.names, known, account_names=principal.account_names)


def is_own(principal: Principal, action: str) -> bool:
    """Return whether the resource of an action outside any bucket counts as belonging to the caller's account.

    For `admin:` actions, this is true only for operators. For other actions, it is true for any caller with an account.
    """
    return principal.is_operator if action.lower().startswith("admin:") else bool(principal.account)


def decide(identity: Identity, action: str, resource: str, properties: RequestProperties) -> Evaluation:
    """Evaluate a request that concerns the caller's account or the cluster, neither of which has a resource policy."""
    principal = identity.principal
    request = request_of(principal, action, resource, identity.owner, properties)
    return evaluate(principal, request, Protection(is_own(principal, action)))


def require(identity: Identity, action: str, resource: str, properties: RequestProperties) -> None:
    """Raise `AccessDenied` unless the caller may take an action that concerns its own account or the cluster."""
    if not (verdict := decide(identity, action, resource, properties)):
        raise not_authorized(identity.principal, identity.owner, verdict)


def not_authorized(principal: Principal, owner: str, verdict: Evaluation) -> Denied:
    """Return a `Denied` error with AWS's message "User: ... is not authorized to perform: ... on resource: ...".

    `owner` is the account that owns the resource.
    """
    request = verdict.request
    text = f"User: {principal.arn} is not authorized to perform: {request.action} on resource: {request.resource}"
    return Denied(principal, owner, verdict, text)


class Authorizer(Generic[B]):
    """The permission checker for one request of one client in one bucket.

    If `may_all` is true, as for a root key, `may` and `require` allow everything without evaluating any policy.
    """

    def __init__(self, identity: Identity, bucket: B, properties: RequestProperties, may_all: bool) -> None:
        self.bucket = bucket
        self.may_all = may_all
        self._identity = identity
        self._principal = identity.principal
        self._properties = properties
        self._by_action: dict[str, tuple[Context, dict[PolicyCondition, bool]]] = {}
        self._waived: tuple[str, ...] = ()
        self._borrower_may: Callable[[str, str | None], bool] | None = None
        self._is_own = self._principal.account == bucket.owner != ""
        self._policy = None if may_all else bucket.policy
        self._restrictions = () if may_all else bucket.restrictions

    def may(
        self, action: str, key: str | None = None, version_id: str | None = None, if_match: str | None = None
    ) -> bool:
        """Return whether the client may take an action, regardless of the ACL and tags of any stored object.

        If the result is false, those may still allow the action. See `depends_on_object`.

        Args:
            action: The action as policies name it, such as "s3:GetObject".
            key: The object's key, or None for an action on the bucket.
            version_id: The version that the request names, if any.
            if_match: The ETag condition for this object, in a request for many objects.
        """
        return self.may_all or self.decide(action, key, version_id, if_match).outcome == "allowed"

    def decide(
        self,
        action: str,
        key: str | None = None,
        version_id: str | None = None,
        if_match: str | None = None,
        stored: StoredObject | None = None,
    ) -> Evaluation:
        """Evaluate an action on the bucket or an object, and return the outcome with its reason.

        Unlike `may`, whose arguments it shares, this method does not simply allow everything if `may_all` is true.

        Args:
            stored: The ACL and tags of the object, or None if they have not been read.

        Raises:
            InvalidRequest: The key, or another value that a policy tests, is too long to compare.
        """
        principal, policy, known = self._principal, self._policy, _NOTHING_KNOWN
        if key is not None and len(key) > VALUE_CHARS_MAX and (policy or principal.all_policies):
            raise InvalidRequest(f"A name has {len(key)} characters; up to {VALUE_CHARS_MAX} are compared")
        if action in OWNERS_ALWAYS and self._is_own and principal.policies is None:
            policy = None
        shared: dict[PolicyCondition, bool] = {}
        if principal.keys or (policy is not None and policy.keys):
            known, shared = self._known(action, version_id, if_match, stored)
        resource = resource_of(self.bucket.name, key)
        lacks_tags = (stored is None or stored.lacks_tags) and action in ON_STORED
        request = AccessRequest(
            action, resource, principal.names, known, shared, principal.account_names, lacks_tags, self._waived
        )
        by_acl = SILENT if stored is None and self.bucket.acl is PRIVATE else self._by_acl(action, stored)
        only_denies = policy is not None and self.bucket.blocked.restrict_public_buckets and policy.is_public
        verdict = evaluate(principal, request, Protection(self._is_own, policy, by_acl, False, only_denies))
        if self._restrictions and (restriction := self._restriction_of(action, key)):
            return Evaluation("explicitDeny", request, why=f"data filter {restriction.id} denies it")
        if principal.loan is not None and verdict:
            self._borrower_may = self._borrower_may or principal.loan.allowing(self._properties)
            if not self._borrower_may(action, key):
                return Evaluation("explicitDeny", request, why="the caller who was given the session may not do it")
        return verdict

    def require(
        self,
        action: str,
        key: str | None = None,
        version_id: str | None = None,
        if_match: str | None = None,
        stored: StoredObject | None = None,
    ) -> None:
        """Raise `AccessDenied` unless the client may take an action on an object, or on the bucket if `key` is None.

        The arguments are those of `decide`.
        """
        if (
            not self.may_all
            and (verdict := self.decide(action, key, version_id, if_match, stored)).outcome != "allowed"
        ):
            raise self.refusal(verdict)

    def refusal(self, verdict: Evaluation, text: str | None = None) -> Denied:
        """Return the error to raise for a request that `decide` has denied. `text` replaces the default message."""
        return Denied(self._principal, self.bucket.owner, verdict, text)

    def depends_on_object(self, action: str, key: str, version_id: str | None = None) -> bool:
        """Return whether an object's ACL or tags could allow an action that `may` has refused.

        If so, the caller should read the object, and check again with its `StoredObject`.
        """
        if action not in ON_STORED:
            return False
        open_to_all = StoredObject(Acl((Grant(ALL_USERS, FULL_CONTROL),), self._principal.account))
        return self.tests(EXISTING_TAG) or bool(self.decide(action, key, version_id, stored=open_to_all))

    def tests(self, prefix: str | tuple[str, ...]) -> bool:
        """Return whether a policy of the client or the bucket uses a condition key with this lower-case prefix."""
        keys = self._principal.keys if self._policy is None else self._principal.keys | self._policy.keys
        return bool(keys) and any(key.startswith(prefix) for key in keys)

    def add_parameters(self, parameters: Context) -> None:
        """Add values of condition keys for all later checks, such as values read from the body or a register."""
        self._properties, self._by_action = self._properties.with_parameters(parameters), {}
        self._borrower_may = None

    def waive(self, prefixes: tuple[str, ...]) -> None:
        """Decide all later conditions on keys with these prefixes in the client's favour.

        This is safe only for a request that can no longer write anything.
        """
        self._waived = prefixes

    def ignore_restrictions(self, table: str | None = None) -> None:
        """Make all later checks ignore the bucket's restrictions, or only those of the table with this id.

        This is safe only for a request that shows neither the closed objects nor their keys.
        """
        self._restrictions = tuple(each for each in self._restrictions if table not in (None, each.table))

    def require_to_see_absence(self, key: str | None) -> None:
        """Raise `AccessDenied` unless the client may learn that an object does not exist.

        The client needs s3:ListBucket with the key as the prefix, or without a prefix if `key` is None.
        """
        if not self.may_all:
            listing = msgspec.structs.replace(self._properties, parameters={} if key is None else {"s3:prefix": key})
            lister = Authorizer(self._identity, self.bucket, listing, may_all=False)
            if self._restrictions and (key is None or not self._restriction_of("s3:GetObject", key)):
                lister.ignore_restrictions()
            lister.require("s3:ListBucket")

    @property
    def is_named_by_policy(self) -> bool:
        """Whether an Allow statement of the bucket's policy names this client explicitly, rather than through `*`."""
        return self._policy is not None and self._policy.grants_by_name(self._principal.names)

    def could(self, *actions: str) -> bool:
        """Return whether the client might be allowed any of these actions on some object in the bucket.

        If not, a request for many objects can be refused before its body is read. A true result grants nothing.
        """
        principal = self._principal
        if self.may_all or self._is_own or principal.is_root or any(self._by_acl(one, None) for one in actions):
            return True
        return self._policy is not None and self._policy.could_allow(actions, principal.names | principal.account_names)

    def _restriction_of(self, action: str, key: str | None) -> Restriction | None:
        """Return a restriction that denies the client an action, or None if there is none."""
        principal, parameters = self._principal, self._properties.parameters
        if (self._is_own or principal.is_root) and principal.stands_for_account:
            return None
        covering = (each for each in self._restrictions if each.covers(action, key, parameters))
        return next((each for each in covering if is_among(principal, each.principals)), None)

    def _known(
        self, action: str, version_id: str | None, if_match: str | None, stored: StoredObject | None
    ) -> tuple[Context, dict[PolicyCondition, bool]]:
        """Return the condition values for one object, and the cache of outcomes that the request's objects share."""
        if action not in self._by_action:
            self._by_action[action] = context(action, self._properties, self._principal.context, self.bucket.owner), {}
        known, shared = self._by_action[action]
        if version_id is None and if_match is None and stored is None:
            return known, shared
        tags = {} if stored is None else of_tags(EXISTING_TAG, stored.tags)
        own = {"s3:versionid": version_id, "s3:if-match": if_match, **tags}
        applying = {key: value for key, value in own.items() if value is not None and is_set_for(key, action)}
        return {**known, **applying}, shared

    def _by_acl(self, action: str, stored: StoredObject | None) -> Decision:
        bucket = self.bucket
        if stored is NEW_OBJECT and action == "s3:PutObjectAcl":
            action = "s3:PutObject"  # a grantee that may write an object may also choose its ACL
        if bucket.has_acls and action in BY_BUCKET:
            return bucket.acl.decide(self._principal, BY_BUCKET[action], bucket.blocked.ignore_public_acls)
        if bucket.has_acls and action in BY_OBJECT and stored is not None:
            return stored.acl.decide(self._principal, BY_OBJECT[action], bucket.blocked.ignore_public_acls)
        return SILENT
