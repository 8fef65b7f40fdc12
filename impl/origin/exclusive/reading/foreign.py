"""Checks that a foreign object keeps its properties when the cluster ships it as a version of its own."""

import re

from impl.base.errors import ForeignObject
from impl.base.model import attribute
from impl.config.tiers import KMS
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import labels
from impl.origin.remote.bucket.fence import FENCE_KEY
from impl.origin.remote.bucket.interface import OriginObject
from impl.origin.remote.validation import TAGS_LOST, USER, valid_attributes, valid_content_type


async def require_no_loss(
    tier: OriginTier, path: str, about: OriginObject, found: labels.Imported, remedy: str
) -> None:
    """Raise ForeignObject if another writer's object would lose a property when the cluster ships it as a version.

    Examples are its storage class and its encryption. `about` and `found` describe the object as the origin has it now.
    `remedy` is the advice that ends the error's message. Raises OriginError if a request fails.
    """
    if losses := ", ".join(_losses(about, found)):
        raise ForeignObject(
            f"{path!r} would become a version without properties that it has at the origin ({losses}); {remedy}"
        )
    if about.encryption and labels.ENCRYPTED not in about.metadata and not await _ships_with(tier, about.encryption):
        raise ForeignObject(
            f"{path!r} would become a version without the encryption that it has at the origin; give the origin the "
            f"same --sse and --sse-kms-key-id, or {remedy}"
        )


def _losses(about: OriginObject, found: labels.Imported) -> tuple[str, ...]:
    """Return the names of the properties that the cluster cannot read, store or ship, apart from encryption."""
    invalid = dict(found.attributes).keys() - dict(valid_attributes(found.attributes)).keys()
    would_lose = {
        "storage class": bool(about.storage_class),
        "user metadata": any(name.startswith(USER) for name in invalid),
        "headers": not invalid.isdisjoint(about.headers),
        "content type": valid_content_type(about.content_type) != about.content_type,
        "tags": about.has_tags and (labels.TAGS in invalid or bool(attribute(found.attributes, TAGS_LOST))),
    }
    return *(name for name, is_lost in would_lose.items() if is_lost), *about.unread


async def _ships_with(tier: OriginTier, encryption: str) -> bool:
    """Return whether shipped objects are encrypted, and with the same key if `encryption` names a KMS key."""
    mode, _, key_id = encryption.partition(" ")
    own_mode, own_key_id = str(tier.origin.location.sse), tier.origin.location.sse_kms_key_id
    if own_mode == "none":  # The fence shows the bucket's default encryption.
        fence = await tier.find(tier.prefix + FENCE_KEY)
        own_mode, _, own_key_id = (fence.encryption if fence else "").partition(" ")
    is_same_key = own_mode == mode and own_key_id in (key_id, re.split("[:/]", key_id)[-1])
    return is_same_key if mode.startswith(KMS) else bool(own_mode)
