"""The tags and the source identity of a role's session: from the parameters of AssumeRole, or an OpenID token. Pure.

Source: IAM User Guide, "Pass session tags in AWS STS" and "Monitor and control actions taken with assumed roles".
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from impl.access.iam.errors import (
    InvalidIdentityToken,
    InvalidInput,
    LimitExceeded,
    ValidationError,
)
from impl.access.iam.sessions import IamSession
from impl.api.iam.call import IamCall, checked_tags
from impl.api.iam.wire import checked

SOURCE_IDENTITY: Final = "aws:sourceidentity"
_NAMESPACE: Final = "https://aws.amazon.com/"
_FLAT_TAG: Final = f"{_NAMESPACE}tags/principal_tags/"
_Tags = dict[str, str | tuple[str]]
"""The session tags in an OpenID token, by key. An issuer may wrap a tag's single value in a list."""


class _NestedTags(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    principal_tags: _Tags = {}
    transitive_tag_keys: tuple[str, ...] = ()


class _Claims(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The claims of a token in AWS's namespace. An unknown claim there is refused, as it may be a restriction."""

    nested: _NestedTags = msgspec.field(default_factory=_NestedTags, name=f"{_NAMESPACE}tags")
    transitive: tuple[str, ...] = msgspec.field(default=(), name=f"{_NAMESPACE}tags/transitive_tag_keys")
    source_identity: str = msgspec.field(default="", name=f"{_NAMESPACE}source_identity")


class SessionAttributes(msgspec.Struct, frozen=True):
    """The tags and the source identity that a caller or its OpenID issuer requests for a role's session.

    `transitive` names the tags that pass on to the next assumed role. `source_identity` is "" if none is requested.
    """

    tags: dict[str, str]
    transitive: tuple[str, ...]
    source_identity: str

    @classmethod
    def of_call(cls, call: IamCall) -> "SessionAttributes":
        """Read the session's tags and source identity from the parameters of AssumeRole.

        Raises:
            InvalidInput: A tag key is repeated.
            LimitExceeded: There are too many tags.
            ValidationError: A parameter is malformed.
        """
        return cls(call.tags(), call.parameters.texts("TransitiveTagKeys"), call.parameters.text("SourceIdentity", ""))

    @classmethod
    def of_claims(cls, claims: Mapping[str, object]) -> "SessionAttributes":
        """Read the session's tags and source identity from a verified token, in AWS's nested or flattened format.

        Raises:
            InvalidIdentityToken: A claim in AWS's namespace is unknown or invalid.
        """
        ours = {name: value for name, value in claims.items() if name.lower().startswith(_NAMESPACE)}
        flat = {name.removeprefix(_FLAT_TAG): ours.pop(name) for name in list(ours) if name.startswith(_FLAT_TAG)}
        try:
            parsed = msgspec.convert(ours, _Claims)
            pairs = [
                (checked("Tag.Key", key), checked("Tag.Value", value if isinstance(value, str) else value[0]))
                for key, value in (*parsed.nested.principal_tags.items(), *msgspec.convert(flat, _Tags).items())
            ]
            source = parsed.source_identity and checked("SourceIdentity", parsed.source_identity)
            return cls(checked_tags(pairs), (*parsed.nested.transitive_tag_keys, *parsed.transitive), source)
        except (msgspec.ValidationError, InvalidInput, LimitExceeded, ValidationError) as error:
            raise InvalidIdentityToken(f"The token's claims in {_NAMESPACE} are invalid: {str(error)[:300]}") from None

    def applied_to(self, earlier: IamSession) -> IamSession:
        """Return a copy of the caller's session with these attributes, as the basis of a new role's session.

        The transitive tags and the source identity of `earlier` are kept. Its other tags and context are dropped.

        Raises:
            InvalidInput: A transitive key has no tag, or a tag would replace an inherited transitive tag.
            ValidationError: The session already has a different source identity.
        """
        source = earlier.context.get(SOURCE_IDENTITY, self.source_identity)
        if self.source_identity not in ("", source):
            raise ValidationError("The source identity of a session cannot be changed.")
        if not set(self.transitive) <= self.tags.keys():
            raise InvalidInput("The specified transitive tag key must be included in the requested tags.")
        if {key.lower() for key in self.tags} & {key.lower() for key in earlier.transitive}:
            raise InvalidInput("A transitive tag of the calling session cannot be set again.")
        return msgspec.structs.replace(
            earlier,
            tags={key: earlier.tags[key] for key in earlier.transitive} | self.tags,
            transitive=(*earlier.transitive, *self.transitive),
            context={SOURCE_IDENTITY: source} if source else {},
        )
