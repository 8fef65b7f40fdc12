"""Prepares requests for the evaluator: `Authorizer` those in a bucket, `require` all others. It adds these rules:

1. Keys with `root: true` may do everything, and so may everybody in S3 if the configuration sets `s3.anonymous`. 2. A
bucket belongs to the account that created it, with everything in it, regardless of who wrote that. A bucket created
   anonymously belongs to root alone.
3. What the bucket's policy denies is denied to its owner too, except for the policy itself: the account's own keys can
   always read, replace and delete it, so that no bucket is locked forever.
4. ACLs count unless the bucket's ownership controls disable them; public ones, unless public access is blocked.
5. The cluster itself, which `admin:` actions are about, belongs to the accounts that have only root keys.
"""

from collections.abc import Mapping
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
from impl.base.s3_errors import AccessDenied, InvalidRequest

_NOTHING_KNOWN: Final[Context] = {}


class ProtectedBucket(Protocol):
    """What access can depend on in a bucket."""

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


B = TypeVar("B", bound=ProtectedBucket)


class StoredObject(msgspec.Struct, frozen=True):
    """What access can depend on in an object, or in one of its versions. `lacks_tags`: its tags are unknown."""

    acl: Acl = PRIVATE
    tags: Mapping[str, str] = {}
    lacks_tags: bool = False


NEW_OBJECT: Final = StoredObject()
"""The object that a request is about to write."""


def check_owner(header: str, expected: str | None, owner: str) -> None:
    """Raises AccessDenied if the client expects, by this header, that the bucket has another owner."""
    if expected is not None and expected not in (owner, canonical_user_id(owner), account_id(owner)):
        raise AccessDenied(f"Access Denied: {header} is {expected[:128]}, who is not the owner")


def request_of(
    principal: Principal, action: str, resource: str, owner: str, properties: RequestProperties
) -> AccessRequest:
    """A caller's request for the evaluator, about a resource of the account `owner`."""
    known = context(action, properties, principal.context, owner)
    return AccessRequest(action, resource, principal.names, known, account_names=principal.account_names)


def is_own(principal: Principal, action: str) -> bool:
    """Whether an action outside any bucket concerns the caller's own account."""
    return principal.is_operator if action.lower().startswith("admin:") else bool(principal.account)


def decide(identity: Identity, action: str, resource: str, properties: RequestProperties) -> Evaluation:
    """Decide a request about the caller's account or about the cluster, neither of which has a policy of its own."""
    principal = identity.principal
    request = request_of(principal, action, resource, identity.owner, properties)
    return evaluate(principal, request, Protection(is_own(principal, action)))


def require(identity: Identity, action: str, resource: str, properties: RequestProperties) -> None:
    """Raises AccessDenied unless `decide` allows the request."""
    if not (verdict := decide(identity, action, resource, properties)):
        raise not_authorized(identity.principal, identity.owner, verdict)


def not_authorized(principal: Principal, owner: str, verdict: Evaluation) -> Denied:
    """A refusal that names caller, action and resource, in AWS's words."""
    request = verdict.request
    text = f"User: {principal.arn} is not authorized to perform: {request.action} on resource: {request.resource}"
    return Denied(principal, owner, verdict, text)


class Authorizer(Generic[B]):
    """The permissions of a client in one bucket, as read for one request. `may_all`: rule 1 allows everything."""

    def __init__(self, identity: Identity, bucket: B, properties: RequestProperties, may_all: bool) -> None:
        self.bucket = bucket
        self.may_all = may_all
        self._identity = identity
        self._principal = identity.principal
        self._properties = properties
        self._by_action: dict[str, tuple[Context, dict[PolicyCondition, bool]]] = {}
        self._waived: tuple[str, ...] = ()
        self._is_own = self._principal.account == bucket.owner != ""
        self._policy = None if may_all else bucket.policy

    def may(
        self, action: str, key: str | None = None, version_id: str | None = None, if_match: str | None = None
    ) -> bool:
        """Whether the client may do this to the bucket, or to an object (or a version) whatever its ACL and tags.

        `if_match` is the condition of this one object, in a request for many.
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
        """Like `may`, with the reason and without `may_all`; for a particular object, if it is given."""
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
        return evaluate(principal, request, Protection(self._is_own, policy, by_acl, False, only_denies))

    def require(
        self,
        action: str,
        key: str | None = None,
        version_id: str | None = None,
        if_match: str | None = None,
        stored: StoredObject | None = None,
    ) -> None:
        """Raises AccessDenied unless the client may do this."""
        if (
            not self.may_all
            and (verdict := self.decide(action, key, version_id, if_match, stored)).outcome != "allowed"
        ):
            raise self.refusal(verdict)

    def refusal(self, verdict: Evaluation, text: str | None = None) -> Denied:
        """The error for a request that `decide` has denied."""
        return Denied(self._principal, self.bucket.owner, verdict, text)

    def depends_on_object(self, action: str, key: str, version_id: str | None = None) -> bool:
        """Whether the ACL or the tags of the object could allow what `may` does not."""
        if action not in ON_STORED:
            return False
        open_to_all = StoredObject(Acl((Grant(ALL_USERS, FULL_CONTROL),), self._principal.account))
        return self.tests(EXISTING_TAG) or bool(self.decide(action, key, version_id, stored=open_to_all))

    def tests(self, prefix: str | tuple[str, ...]) -> bool:
        """Whether any policy that applies depends on a condition key with this prefix."""
        keys = self._principal.keys if self._policy is None else self._principal.keys | self._policy.keys
        return bool(keys) and any(key.startswith(prefix) for key in keys)

    def add_parameters(self, parameters: Context) -> None:
        """From now on, let conditions also see these keys, which had to be read from a body or a register."""
        self._properties, self._by_action = self._properties.with_parameters(parameters), {}

    def waive(self, prefixes: tuple[str, ...]) -> None:
        """Decide conditions on these keys in the caller's favour. Only for a request that can no longer write."""
        self._waived = prefixes

    def require_to_see_absence(self, key: str | None) -> None:
        """Raises AccessDenied unless the client may learn that a key is missing: by a list with the key as prefix."""
        if not self.may_all:
            listing = msgspec.structs.replace(self._properties, parameters={} if key is None else {"s3:prefix": key})
            Authorizer(self._identity, self.bucket, listing, may_all=False).require("s3:ListBucket")

    @property
    def is_named_by_policy(self) -> bool:
        """Whether the bucket's policy grants the client something by name."""
        return self._policy is not None and self._policy.grants_by_name(self._principal.names)

    def could(self, *actions: str) -> bool:
        """Whether any of these could be allowed for some object. If not, a request for many need not even be read."""
        principal = self._principal
        if self.may_all or self._is_own or principal.is_root or any(self._by_acl(one, None) for one in actions):
            return True
        return self._policy is not None and self._policy.could_allow(actions, principal.names | principal.account_names)

    def _known(
        self, action: str, version_id: str | None, if_match: str | None, stored: StoredObject | None
    ) -> tuple[Context, dict[PolicyCondition, bool]]:
        """The context for one object, and the outcomes of the conditions that all objects of the request share."""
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
