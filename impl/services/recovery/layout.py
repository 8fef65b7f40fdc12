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
from impl.base.formats import UNNUMBERED, format_in, require_known
from impl.base.model import Attributes
from impl.keys.master import MasterKey, MasterKeys
from impl.origin.definition.origin import MANIFEST_KEY, SITE_START

FORMAT: Final = 2
MANIFEST: Final = MANIFEST_KEY
CHUNKS: Final = SITE_START + "chunks/"
SETTINGS: Final = "settings"
VOLUMES: Final = "volumes"
TABLES_START: Final = "tables of "
"""The prefix of the name of a section that holds a table catalog. The name of the bucket follows it."""
CONFIGURATION: Final = "configuration"
"""The pseudo-path of the entry in the section `SETTINGS` whose body is a `Configuration`."""
_NONCE: Final = bytes(12)  # a chunk's key depends on its content, and so encrypts nothing else


class Chunk(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A reference to a chunk, an immutable encrypted object that holds part of a checkpoint.

    `number` is the `Section.number` for which the chunk was first written. `key` is its encryption key, not its object
    key. `size_bytes` is its encrypted size.
    """

    number: int
    key: bytes
    size_bytes: int


class SavedRegister(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The value of one register in a checkpoint. `body` is either the bytes or a reference to their chunk.

    Two entries with the same `path` and `revision` have the same value.
    """

    path: str
    revision: str
    etag: str
    body: bytes | Chunk
    content_type: str = ""
    attributes: Attributes = ()


class Section(msgspec.Struct, frozen=True):
    """An independently saved part of a checkpoint: a set of registers as they were at `taken_ms`.

    The registers are sorted by path. They are in `registers` if they are few, and otherwise in the chunks `pages`.
    `number` increases with each save, and `digest` changes whenever a register does. In the section of a table catalog,
    `route` identifies the settings of the catalog's bucket. `format` is that of the release which saved the section.
    """

    number: int = 0
    digest: str = ""
    taken_ms: int = 0
    registers: tuple[SavedRegister, ...] = ()
    pages: tuple[Chunk, ...] = ()
    route: str = ""
    format: int = UNNUMBERED


class Configuration(msgspec.Struct, frozen=True):
    """The server configuration that is saved in a checkpoint.

    `tree` is the configuration in the form that joining nodes receive. `access_keys` has the entries of the credentials
    file, or is None if there is no such file. `modes` maps path prefixes to the modes of the default origin.
    """

    tree: dict[str, Any]
    access_keys: list[dict[str, Any]] | None
    modes: dict[str, str] = {}

    def ships_all(self, start: str) -> bool:
        """Return whether every path with the prefix `start` is shipped to the default origin."""
        outer = max((prefix for prefix in self.modes if start.startswith(prefix)), key=len, default="")
        inner = (mode for prefix, mode in self.modes.items() if prefix.startswith(start))
        return "none" not in (self.modes.get(outer, "none"), *inner)


class Home(msgspec.Struct, frozen=True):
    """The origin that holds the checkpoint.

    `bucket` is the cluster's bucket that is attached to that origin, or "" for the default origin.
    """

    origin_id: str
    bucket: str


class CheckpointManifest(msgspec.Struct, frozen=True, kw_only=True):
    """The root of a checkpoint, which lists its sections by name and identifies the site that wrote it.

    `site` and `epoch` are the lineage and epoch of a `SiteIdentity`. `sequence` increases with each new manifest. The
    names and encryption keys of chunks are derived from `salt`. Every write that was acknowledged in write-back mode
    before `complete_until_ms` has reached its origin. That field is 0 if no such time is known.
    """

    site: str
    epoch: int
    home: Home
    salt: bytes
    sequence: int = 0
    written_ms: int = 0
    complete_until_ms: int = 0
    sections: dict[str, Section] = {}
    outdated: tuple[Home, ...] = ()
    """The former homes that may still hold a checkpoint. A recovered site must replace those with pointers."""

    def section(self, name: str) -> Section:
        """Return the named section, or an empty section if it was never saved."""
        return self.sections.get(name, Section())

    @property
    def series(self) -> str:
        """The object key prefix of all chunks of this checkpoint. It changes if the checkpoint is begun anew."""
        return f"{CHUNKS}{hashlib.sha256(self.salt).hexdigest()[:12]}-"

    def prefix_of(self, section: str) -> str:
        """Return the object key prefix of the chunks of the named section."""
        return f"{self.series}{hmac.digest(self.salt, section.encode(), 'sha256').hex()[:12]}-"


class Header(msgspec.Struct, frozen=True, omit_defaults=True):
    """The unencrypted JSON that an origin stores under the key `MANIFEST`.

    Either `sealed` holds the encrypted manifest, or `moved_to` holds the URL of the origin that has the checkpoint.
    """

    format: int
    site: str
    epoch: int
    sealed: str = ""
    moved_to: str = ""


def seal_manifest(manifest: CheckpointManifest, key: MasterKey) -> bytes:
    """Compress and encrypt a manifest, and return the bytes to store under the key `MANIFEST`."""
    sealed = key.seal(
        zlib.compress(msgspec.msgpack.encode(manifest), 1), f"{MANIFEST} {manifest.site} {manifest.epoch}"
    )
    return msgspec.json.encode(Header(FORMAT, manifest.site, manifest.epoch, sealed))


def header_in(stored: bytes) -> Header | None:
    """Parse the bytes that are stored under the key `MANIFEST`, or return None if they are malformed.

    Raises NewerFormat if a later release has written them.
    """
    require_known(MANIFEST, format_in(stored), FORMAT)
    try:
        return msgspec.json.decode(stored, type=Header)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None


def open_manifest(header: Header, keys: MasterKeys) -> CheckpointManifest:
    """Decrypt and return the manifest in a header.

    Raises:
        KeyUnavailable: `keys` lacks the master key that sealed the manifest.
        BadSeal: The manifest was altered.
    """
    opened = keys.open(header.sealed, f"{MANIFEST} {header.site} {header.epoch}")
    return msgspec.msgpack.decode(zlib.decompress(opened), type=CheckpointManifest)


def chunk_key(salt: bytes, content: bytes) -> bytes:
    """Derive the encryption key of a chunk from its content and the manifest's salt."""
    return hmac.digest(salt, b"\0" + content, "sha256")


def seal_chunk(key: bytes, content: bytes) -> bytes:
    """Encrypt a chunk's content. `key` must come from `chunk_key` for this content, because the nonce is fixed."""
    return AESGCM(key).encrypt(_NONCE, content, None)


def open_chunk(chunk: Chunk, stored: bytes) -> bytes:
    """Decrypt the stored bytes of a chunk. Raise `BadSeal` if they were altered."""
    try:
        return AESGCM(chunk.key).decrypt(_NONCE, stored, None)
    except InvalidTag:
        raise BadSeal("it was altered") from None


def name_of(chunk: Chunk) -> str:
    """Return `NUMBER-HASH`, the part of a chunk's object key that follows `CheckpointManifest.prefix_of`."""
    return f"{chunk.number}-{hashlib.sha256(chunk.key).hexdigest()[:32]}"


def may_be_published_later(name: str, section: Section) -> bool:
    """Return whether the named chunk was uploaded for a later version of the section, and so is not garbage."""
    number = name.partition("-")[0]
    return number.isdecimal() and int(number) > section.number


def paginated(registers: Sequence[SavedRegister], rows: int) -> Iterator[Sequence[SavedRegister]]:
    """Split sorted registers into pages of about `rows` entries on average, and at most four times as many.

    Page boundaries are chosen by a hash of the path, so a change usually leaves the other pages as they are.
    """
    start = 0
    for end, register in enumerate(registers, 1):
        if zlib.crc32(register.path.encode()) % rows == 0 or end - start == 4 * rows or end == len(registers):
            yield registers[start:end]
            start = end
