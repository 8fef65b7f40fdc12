"""The summary of an object that S3 listings show.

The `sqlite` engine stores a summary beside each head, so that a listing need not read heads. Adding a field therefore
changes the database's format (impl/storage/sqlite/migrate.py).
"""

from functools import lru_cache
from typing import Final

import msgspec

from impl.base.model import Attributes, Head

STORAGE_CLASS: Final = "x-amz-storage-class"
RESTORE: Final = "x-amz-restore"
CHECKSUM_START: Final = "x-amz-checksum-"
CHECKSUM_TYPE: Final = CHECKSUM_START + "type"


class Summary(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The fields that an S3 listing shows for the current version of an object.

    `labels` holds the storage class and the kind of checksum in one string, because most objects of a page have the
    same ones. For an archived object of a shared origin, it also holds the state of its restore.
    """

    path: str
    generation: int
    version: int
    etag: str
    size_bytes: int
    updated_at_ms: int
    labels: str


def summary_of(path: str, head: Head) -> Summary:
    """Return the fields that a listing shows for a head, which must not be deleted."""
    labels = labels_of(head.attributes)
    return Summary(path, head.generation, head.version, head.etag or "", head.size_bytes, head.modified_ms, labels)


def abridged_head(summary: Summary) -> Head:
    """Return a head that has only the fields of a summary. It has no body, so use it only for listings."""
    _, generation, version, etag, size_bytes, updated_at_ms, labels = msgspec.structs.astuple(summary)
    return Head(generation, False, etag, size_bytes, "", updated_at_ms, None, (), (), attributes_in(labels), version)


def labels_of(attributes: Attributes) -> str:
    """Encode the attributes that listings show as `name=value` lines.

    A checksum's value is reduced to "-" if it is a composite of parts, and otherwise to "".
    """
    labels = ""
    for name, value in attributes:
        if name in (STORAGE_CLASS, CHECKSUM_TYPE, RESTORE):
            labels += f"{name}={value}\n"
        elif name.startswith(CHECKSUM_START):
            labels += f"{name}=-\n" if "-" in value else f"{name}=\n"
    return labels


@lru_cache
def attributes_in(labels: str) -> Attributes:
    """Decode `Summary.labels` into (name, value) pairs."""
    return tuple(label.partition("=")[::2] for label in labels.split("\n")[:-1])
