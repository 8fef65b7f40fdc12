"""The format of a checkpoint: the cluster's own state at an origin, below `.amberio/site/`. Pure.

    manifest                            replaced by If-Match, and sealed with the master key
    chunks/SERIES-SECTION-NUMBER-NAME   immutable; each has a key of its own, which only its reference contains

The manifest has *sections* that are saved independently, each a list of registers. A chunk is named after the number of
the section for which it was first written, and a section shares chunks only with its predecessor. So a chunk that a
published section does not name is garbage unless its number is higher. Spec: Checkpoint.tla.
"""

import hashlib
import hmac
import zlib
from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from impl.base.errors import BadSeal
from impl.base.model import Attributes
from impl.keys.master import MasterKey, MasterKeys
from impl.origin.definition import SITE_START

FORMAT: Final = 1
MANIFEST: Final = SITE_START + "manifest"
CHUNKS: Final = SITE_START + "chunks/"
SETTINGS: Final = "settings"
VOLUMES: Final = "volumes"
TABLES_START: Final = "tables of "
"""Followed by the name of a bucket, the section with its catalog."""
CONFIGURATION: Final = "configuration"
"""In place of a path, the entry of SETTINGS whose body is a `Configuration`."""
_NONCE: Final = bytes(12)  # a chunk's key depends on its content, and so encrypts nothing else


class Chunk(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A reference to a chunk; `size_bytes` is as stored."""

    number: int
    key: bytes
    size_bytes: int


class SavedRegister(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The value of a register. Equal paths and `revision`s mean equal values."""

    path: str
    revision: str
    etag: str
    body: bytes | Chunk
    content_type: str = ""
    attributes: Attributes = ()


class Section(msgspec.Struct, frozen=True):
    """Registers as of `taken_ms`, in the order of their paths: inline if they are few, and otherwise in `pages`.

    `digest` changes with any of them. `route` identifies the settings of the bucket of a catalog.
    """

    number: int = 0
    digest: str = ""
    taken_ms: int = 0
    registers: tuple[SavedRegister, ...] = ()
    pages: tuple[Chunk, ...] = ()
    route: str = ""


class Configuration(msgspec.Struct, frozen=True):
    """The configuration as joining nodes get it, and the entries of the credentials file (None without one).

    `modes` are those of the default origin, by prefix.
    """

    tree: dict[str, Any]
    access_keys: list[dict[str, Any]] | None
    modes: dict[str, str] = {}

    def ships_all(self, start: str) -> bool:
        """Does the default origin get every path with this prefix?"""
        outer = max((prefix for prefix in self.modes if start.startswith(prefix)), key=len, default="")
        inner = (mode for prefix, mode in self.modes.items() if prefix.startswith(start))
        return "none" not in (self.modes.get(outer, "none"), *inner)


class Home(msgspec.Struct, frozen=True):
    """The origin that has the checkpoint: its id, and its bucket in the cluster, which is "" for the default origin."""

    origin_id: str
    bucket: str


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """`site` and `epoch` are the lineage and epoch of a `SiteIdentity`. `sequence` counts the manifests.

    The origins have all that was acknowledged with write-back before `complete_until_ms`; it is 0 if that is unknown.
    """

    site: str
    epoch: int
    home: Home
    salt: bytes
    sequence: int = 0
    written_ms: int = 0
    complete_until_ms: int = 0
    sections: dict[str, Section] = {}

    def section(self, name: str) -> Section:
        """A section; empty if it was never saved."""
        return self.sections.get(name, Section())

    @property
    def series(self) -> str:
        """What the keys of all chunks begin with. It changes if a checkpoint has to be written from scratch."""
        return f"{CHUNKS}{hashlib.sha256(self.salt).hexdigest()[:12]}-"

    def prefix_of(self, section: str) -> str:
        """What the keys of a section's chunks begin with."""
        return f"{self.series}{hmac.digest(self.salt, section.encode(), 'sha256').hex()[:12]}-"


class Header(msgspec.Struct, frozen=True, omit_defaults=True):
    """The object MANIFEST. It has either the `sealed` manifest, or the URL of the origin that has that."""

    format: int
    site: str
    epoch: int
    sealed: str = ""
    moved_to: str = ""


def seal_manifest(manifest: Manifest, key: MasterKey) -> bytes:
    """The bytes of the object MANIFEST."""
    sealed = key.seal(
        zlib.compress(msgspec.msgpack.encode(manifest), 1), f"{MANIFEST} {manifest.site} {manifest.epoch}"
    )
    return msgspec.json.encode(Header(FORMAT, manifest.site, manifest.epoch, sealed))


def header_in(stored: bytes) -> Header | None:
    """The header in those bytes; None if they are damaged."""
    try:
        return msgspec.json.decode(stored, type=Header)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None


def open_manifest(header: Header, keys: MasterKeys) -> Manifest:
    """The manifest in a header. Raises KeyUnavailable, BadSeal."""
    opened = keys.open(header.sealed, f"{MANIFEST} {header.site} {header.epoch}")
    return msgspec.msgpack.decode(zlib.decompress(opened), type=Manifest)


def chunk_key(salt: bytes, content: bytes) -> bytes:
    """The key that encrypts this content."""
    return hmac.digest(salt, b"\0" + content, "sha256")


def seal_chunk(key: bytes, content: bytes) -> bytes:
    """A chunk as it is stored."""
    return AESGCM(key).encrypt(_NONCE, content, None)


def open_chunk(chunk: Chunk, stored: bytes) -> bytes:
    """The inverse of `seal_chunk`. Raises BadSeal."""
    try:
        return AESGCM(chunk.key).decrypt(_NONCE, stored, None)
    except InvalidTag:
        raise BadSeal("it was altered") from None


def name_of(chunk: Chunk) -> str:
    """The end of a chunk's key at the origin, after `Manifest.prefix_of`."""
    return f"{chunk.number}-{hashlib.sha256(chunk.key).hexdigest()[:32]}"


def may_be_published_later(name: str, section: Section) -> bool:
    """Was the chunk of this name written for a successor of the section?"""
    number = name.partition("-")[0]
    return number.isdecimal() and int(number) > section.number


def paginated(registers: Sequence[SavedRegister], rows: int) -> Iterator[Sequence[SavedRegister]]:
    """Pages of `rows` on average. They end after certain paths, so that a change leaves the other pages as they are."""
    start = 0
    for end, register in enumerate(registers, 1):
        if zlib.crc32(register.path.encode()) % rows == 0 or end - start == 4 * rows or end == len(registers):
            yield registers[start:end]
            start = end
