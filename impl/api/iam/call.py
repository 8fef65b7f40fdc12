"""The state of one IAM or STS call, and the validation that the handlers of actions share. There is no I/O here."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence, Sized
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, TypeVar

from impl.access import authorizer
from impl.access.credentials import Identity
from impl.access.iam.account import Account, Changes, place_of
from impl.access.iam.errors import InvalidInput, LimitExceeded, MalformedPolicyDocument, NoSuchEntity
from impl.access.iam.records import Entity, ManagedPolicy, PolicyHolder, Provider, Record, User
from impl.access.names import iam_arn
from impl.access.policy import Policy, parse_identity
from impl.access.policy_conditions import Context, RequestProperties, of_requested_tags, of_tags
from impl.api.iam.wire import IamResult, Parameters
from impl.base.environment import Random
from impl.base.s3_errors import MalformedPolicy

E = TypeVar("E", bound=Entity)
T = TypeVar("T")

TAGS_MAX: Final = 50
PAGE_DEFAULT: Final = 100
PAGE_MAX: Final = 1000
NAMED_BY_ARN: Final[dict[type[Entity], str]] = {ManagedPolicy: "PolicyArn", Provider: "OpenIDConnectProviderArn"}


@dataclass
class IamCall:
    """An IAM or STS call in progress: the caller, the parameters, a snapshot of the account, and pending changes.

    `action` includes the service, as in "iam:CreateUser". A handler stages `changes` with `put` and `delete`. They are
    not visible in `account`, and are committed together after the handler returns, or not at all.
    """

    action: str
    identity: Identity
    properties: RequestProperties
    parameters: Parameters
    account: Account
    random: Random
    issuers: tuple[str, ...] = ()
    changes: Changes = field(default_factory=dict)

    @property
    def now_s(self) -> int:
        """The time of the request, in seconds since the epoch."""
        return self.properties.at_ms // 1000

    def require(self, resource: str, more: Context | None = None, action: str = "") -> None:
        """Raise `AccessDenied` unless the caller may take an action on a resource of its account.

        Args:
            resource: The ARN of the resource, or "*".
            more: Additional values of condition keys.
            action: The action to check, or "" for the action of this call.
        """
        authorizer.require(self.identity, action or self.action, resource, self.properties.with_parameters(more or {}))

    def put(self, record: Record) -> None:
        """Stage the creation or replacement of a record. Raise `InvalidInput` if it is a built-in policy."""
        if isinstance(record, ManagedPolicy) and record.is_built_in:
            raise InvalidInput(f"The policy {record.name} is built in, and cannot be changed.")
        self.changes[place_of(type(record), record.name)] = record

    def delete(self, record: Record) -> None:
        """Stage the deletion of a record. Raise `InvalidInput` if it is a built-in policy."""
        self.put(record)
        self.changes[place_of(type(record), record.name)] = None

    def name(self, kind: type[Entity]) -> str:
        """Return the name that the call gives for an entity of this kind, for example in the parameter `UserName`."""
        if kind is Provider:
            return provider_name(self.parameters.text("Url"))
        return self.parameters.text(f"{kind.kind.title()}Name")

    def entity(self, kind: type[E]) -> E:
        """Return the entity of this kind that the parameters name. Raise `NoSuchEntity` if it does not exist."""
        if kind in NAMED_BY_ARN:
            return self.at(kind, self.parameters.text(NAMED_BY_ARN[kind]))
        return self.account.get(kind, self.name(kind))

    def at(self, kind: type[E], arn: str) -> E:
        """Return the account's entity of this kind with this ARN. Raise `NoSuchEntity` if it does not exist."""
        if (entity := self.account.at(kind, arn)) is None:
            raise NoSuchEntity(f"The {kind.kind} {arn} does not exist.")
        return entity

    def user_name(self) -> str:
        """Return the parameter `UserName`, or by default the calling user's name, or "" for the account itself.

        Raises:
            ValidationError: The name is malformed, or a role's session has omitted it.
        """
        principal = self.identity.principal
        if principal.policies is None:
            return self.parameters.text("UserName", "")
        own = principal.context.get("aws:username")
        return self.parameters.text("UserName", own if isinstance(own, str) else None)

    def user(self) -> User | None:
        """Return the user in the parameter `UserName`, or by default the caller, or None for the account itself.

        Raises:
            NoSuchEntity: The user does not exist.
        """
        return self.account.get(User, name) if (name := self.user_name()) else None

    def arn(self, kind: type[Entity], name: str, path: str = "/") -> str:
        """Return the ARN that an entity with this name and path has, or would have, in the call's account."""
        return iam_arn(self.account.name, f"{kind.kind}{path}{name}")

    def document(self, name: str, parser: Callable[[str, str], Policy] = parse_identity) -> str:
        """Return the policy text in the parameter `name`. Raise `MalformedPolicyDocument` if `parser` rejects it."""
        document = self.parameters.text(name)
        parsed(parser, document, name)
        return document

    def tags(self) -> dict[str, str]:
        """Return the tags in the parameter `Tags`, by key.

        Raises:
            InvalidInput: A key is repeated, ignoring case.
            LimitExceeded: There are more than `TAGS_MAX` tags.
        """
        parameters = self.parameters
        pairs = [
            (parameters.text(f"{member}.Key"), parameters.text(f"{member}.Value"))
            for member in parameters.members("Tags", ".Key")
        ]
        return checked_tags(pairs)

    def page(self, member: str, items: Iterable[tuple[str, T]], show: Callable[[T], object]) -> IamResult:
        """Return the result of a List action, with the page that the parameters `Marker` and `MaxItems` select.

        Args:
            member: The name of the list in the result, such as "Users".
            items: All items, each as a pair of a unique sort key and the item.
            show: Converts an item to its form in the response.
        """
        found, paging = self.paged(items)
        return {member: [show(one) for one in found], **paging}

    def paged(self, items: Iterable[tuple[str, T]]) -> tuple[list[T], IamResult]:
        """Return the items that `Marker` and `MaxItems` select, and the result's fields `IsTruncated` and `Marker`.

        Each element of `items` is a pair of a unique sort key and the item.
        """
        marker, most = self.parameters.text("Marker", ""), self.parameters.number("MaxItems", PAGE_DEFAULT, 1, PAGE_MAX)
        rest = sorted((item for item in items if item[0] > marker), key=lambda item: item[0])
        following = rest[most - 1][0] if len(rest) > most else None
        return [one for _, one in rest[:most]], {"IsTruncated": len(rest) > most, "Marker": following}

    def below_prefix(self, entities: Iterable[E]) -> list[tuple[str, E]]:
        """Return (sort key, entity) pairs for `page`, for the entities that match the parameter `PathPrefix`."""
        prefix = self.parameters.text("PathPrefix", "/")
        return [item for item in items_of(entities) if item[1].path.startswith(prefix)]

    @cached_property
    def attachments(self) -> Counter[str]:
        """The number of users, groups and roles to which each managed policy is attached, by the policy's ARN."""
        return Counter(arn for holder in self.account.every(PolicyHolder) for arn in holder.attached)

    @cached_property
    def boundaries(self) -> Counter[str]:
        """The number of users and roles that have each managed policy as their permissions boundary, by its ARN."""
        return Counter(holder.boundary for holder in self.account.every(PolicyHolder))


def items_of(entities: Iterable[E]) -> list[tuple[str, E]]:
    """Return (sort key, entity) pairs for `IamCall.page`, which order the entities by name, ignoring case."""
    return [(f"{entity.name.lower()}!{entity.unique_id}", entity) for entity in entities]


def provider_name(url: str) -> str:
    """Return an OpenID issuer's name in ARNs and condition keys, which is its URL without the scheme."""
    return url.partition("://")[2]


def parsed(parser: Callable[[T, str], Policy], document: T, name: str) -> Policy:
    """Return `parser(document, name)`, reporting an invalid policy as IAM's error `MalformedPolicyDocument`."""
    try:
        return parser(document, name)
    except MalformedPolicy as error:
        raise MalformedPolicyDocument(str(error)) from None


def check_quota(name: str, used: Sized, most: int) -> None:
    """Raise `LimitExceeded`, which names the quota `name`, if `used` has more than `most` elements."""
    if len(used) > most:
        raise LimitExceeded(f"Cannot exceed quota for {name}: {most}")


def check_size(name: str, documents: Iterable[str], chars_max: int) -> None:
    """Raise `LimitExceeded` if the policies together exceed `chars_max` characters, not counting white space."""
    check_quota(name, "".join("".join(documents).split()), chars_max)


def checked_tags(pairs: Sequence[tuple[str, str]]) -> dict[str, str]:
    """Validate (key, value) pairs of tags, and return them as a dictionary.

    Raises:
        InvalidInput: A key is repeated, ignoring case.
        LimitExceeded: There are more than `TAGS_MAX` tags.
    """
    if len({key.lower() for key, _ in pairs}) < len(pairs):
        raise InvalidInput("Duplicate tag keys found. Please note that Tag keys are case insensitive.")
    check_quota("Tags", pairs, TAGS_MAX)
    return dict(pairs)


def requested_tags(call: IamCall) -> Context:
    """Return the condition keys `aws:RequestTag/` and `aws:TagKeys` for the tags that a call sets."""
    return of_requested_tags(call.tags())


def keys_of_entity(entity: Entity | None) -> Context:
    """Return the condition keys for an entity's tags and permissions boundary, or none if `entity` is None."""
    if entity is None:
        return {}
    known = {**of_tags("aws:resourcetag/", entity.tags), **of_tags("iam:resourcetag/", entity.tags)}
    if isinstance(entity, PolicyHolder) and entity.boundary:
        known["iam:permissionsboundary"] = entity.boundary
    return known
