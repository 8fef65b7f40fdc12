"""What S3's lists show of an object. The engine `sqlite` keeps it beside each head, so that lists need not read those.

To show more, change the format of the database, too (impl/storage/sqlite/migrate.py).
"""

from functools import lru_cache
from typing import Final

import msgspec

from impl.base.model import Attributes, Head

STORAGE_CLASS: Final = "x-amz-storage-class"
CHECKSUM_START: Final = "x-amz-checksum-"
CHECKSUM_TYPE: Final = CHECKSUM_START + "type"


class Summary(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The current version of a path that is not deleted.

    `labels` has the attributes that lists show, as one text: most objects of a page have the same.
    """

    path: str
    generation: int
    version: int
    etag: str
    size_bytes: int
    updated_at_ms: int
    labels: str


def summary_of(path: str, head: Head) -> Summary:
    """The summary of a head that is not deleted."""
    labels = _labels(head.attributes)
    return Summary(path, head.generation, head.version, head.etag or "", head.size_bytes, head.modified_ms, labels)


def abridged_head(summary: Summary) -> Head:
    """A head that has this summary, and nothing else. It is only good for lists."""
    _, generation, version, etag, size_bytes, updated_at_ms, labels = msgspec.structs.astuple(summary)
    return Head(generation, False, etag, size_bytes, "", updated_at_ms, None, (), (), attributes_in(labels), version)


def _labels(attributes: Attributes) -> str:
    """Of a checksum there is only its dash, which marks one that is made of parts."""
    labels = ""
    for name, value in attributes:
        if name in (STORAGE_CLASS, CHECKSUM_TYPE):
            labels += f"{name}={value}\n"
        elif name.startswith(CHECKSUM_START):
            labels += f"{name}=-\n" if "-" in value else f"{name}=\n"
    return labels


@lru_cache
def attributes_in(labels: str) -> Attributes:
    """The attributes of a summary."""
    return tuple(label.partition("=")[::2] for label in labels.split("\n")[:-1])
