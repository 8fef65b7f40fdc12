"""One call to IAM or STS: its caller, its parameters, the account as read, and the changes that it wants. Pure."""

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
    """A call. `action` includes the service, as in policies. `changes` take effect together, or not at all."""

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
        """Raises AccessDenied unless the caller may take this action, or another, on a resource of its account."""
        authorizer.require(self.identity, action or self.action, resource, self.properties.with_parameters(more or {}))

    def put(self, record: Record) -> None:
        """Create or replace a record."""
        if isinstance(record, ManagedPolicy) and record.is_built_in:
            raise InvalidInput(f"The policy {record.name} is built in, and cannot be changed.")
        self.changes[place_of(type(record), record.name)] = record

    def delete(self, record: Record) -> None:
        """Delete a record."""
        self.put(record)
        self.changes[place_of(type(record), record.name)] = None

    def name(self, kind: type[Entity]) -> str:
        """The name of the entity that the call is about."""
        if kind is Provider:
            return provider_name(self.parameters.text("Url"))
        return self.parameters.text(f"{kind.kind.title()}Name")

    def entity(self, kind: type[E]) -> E:
        """The entity that the call is about. Raises NoSuchEntity."""
        if kind in NAMED_BY_ARN:
            return self.at(kind, self.parameters.text(NAMED_BY_ARN[kind]))
        return self.account.get(kind, self.name(kind))

    def at(self, kind: type[E], arn: str) -> E:
        """The entity with an ARN. Raises NoSuchEntity."""
        if (entity := self.account.at(kind, arn)) is None:
            raise NoSuchEntity(f"The {kind.kind} {arn} does not exist.")
        return entity

    def user_name(self) -> str:
        """The user that the call names, by default the caller; "" for the account itself."""
        principal = self.identity.principal
        if principal.policies is None:
            return self.parameters.text("UserName", "")
        own = principal.context.get("aws:username")
        return self.parameters.text("UserName", own if isinstance(own, str) else None)

    def user(self) -> User | None:
        """That user; None for the account itself. Raises NoSuchEntity."""
        return self.account.get(User, name) if (name := self.user_name()) else None

    def arn(self, kind: type[Entity], name: str, path: str = "/") -> str:
        """The ARN of an entity that need not exist."""
        return iam_arn(self.account.name, f"{kind.kind}{path}{name}")

    def document(self, name: str, parser: Callable[[str, str], Policy] = parse_identity) -> str:
        """The text of a valid policy in a parameter. Raises MalformedPolicyDocument."""
        document = self.parameters.text(name)
        parsed(parser, document, name)
        return document

    def tags(self) -> dict[str, str]:
        """The tags in the call. Raises InvalidInput, LimitExceeded."""
        parameters = self.parameters
        pairs = [
            (parameters.text(f"{member}.Key"), parameters.text(f"{member}.Value"))
            for member in parameters.members("Tags", ".Key")
        ]
        return checked_tags(pairs)

    def page(self, member: str, items: Iterable[tuple[str, T]], show: Callable[[T], object]) -> IamResult:
        """The result of an action that lists one kind of thing."""
        found, paging = self.paged(items)
        return {member: [show(one) for one in found], **paging}

    def paged(self, items: Iterable[tuple[str, T]]) -> tuple[list[T], IamResult]:
        """The requested page, and how to continue. Each item comes with a unique name, by which they are sorted."""
        marker, most = self.parameters.text("Marker", ""), self.parameters.number("MaxItems", PAGE_DEFAULT, 1, PAGE_MAX)
        rest = sorted((item for item in items if item[0] > marker), key=lambda item: item[0])
        following = rest[most - 1][0] if len(rest) > most else None
        return [one for _, one in rest[:most]], {"IsTruncated": len(rest) > most, "Marker": following}

    def below_prefix(self, entities: Iterable[E]) -> list[tuple[str, E]]:
        """The items for `page` of those entities whose path has the requested prefix."""
        prefix = self.parameters.text("PathPrefix", "/")
        return [item for item in items_of(entities) if item[1].path.startswith(prefix)]

    @cached_property
    def attachments(self) -> Counter[str]:
        """How often each managed policy is attached, by ARN."""
        return Counter(arn for holder in self.account.every(PolicyHolder) for arn in holder.attached)

    @cached_property
    def boundaries(self) -> Counter[str]:
        """How often each managed policy is a permissions boundary, by ARN."""
        return Counter(holder.boundary for holder in self.account.every(PolicyHolder))


def items_of(entities: Iterable[E]) -> list[tuple[str, E]]:
    """Entities as items for `IamCall.page`."""
    return [(f"{entity.name.lower()}!{entity.unique_id}", entity) for entity in entities]


def provider_name(url: str) -> str:
    """The name of an issuer in ARNs and condition keys."""
    return url.partition("://")[2]


def parsed(parser: Callable[[T, str], Policy], document: T, name: str) -> Policy:
    """A policy from a client. Raises MalformedPolicyDocument."""
    try:
        return parser(document, name)
    except MalformedPolicy as error:
        raise MalformedPolicyDocument(str(error)) from None


def check_quota(name: str, used: Sized, most: int) -> None:
    """Raises LimitExceeded if there is more of something than its quota allows."""
    if len(used) > most:
        raise LimitExceeded(f"Cannot exceed quota for {name}: {most}")


def check_size(name: str, documents: Iterable[str], chars_max: int) -> None:
    """The same for policies, in which white space does not count."""
    check_quota(name, "".join("".join(documents).split()), chars_max)


def checked_tags(pairs: Sequence[tuple[str, str]]) -> dict[str, str]:
    """Tags from their keys and values. Raises InvalidInput, LimitExceeded."""
    if len({key.lower() for key, _ in pairs}) < len(pairs):
        raise InvalidInput("Duplicate tag keys found. Please note that Tag keys are case insensitive.")
    check_quota("Tags", pairs, TAGS_MAX)
    return dict(pairs)


def requested_tags(call: IamCall) -> Context:
    """The condition keys for the tags that a call sets."""
    return of_requested_tags(call.tags())


def keys_of_entity(entity: Entity | None) -> Context:
    """The condition keys that describe the entity that a call is about."""
    if entity is None:
        return {}
    known = {**of_tags("aws:resourcetag/", entity.tags), **of_tags("iam:resourcetag/", entity.tags)}
    if isinstance(entity, PolicyHolder) and entity.boundary:
        known["iam:permissionsboundary"] = entity.boundary
    return known
