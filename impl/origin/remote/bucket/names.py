"""Maps keys to paths in a directory, and the order of names there to the byte order of keys. No I/O here.

A key is split at its slashes, and each piece between them again after every PIECE_BYTES bytes, as file systems limit
names to 255 bytes. A piece is percent-encoded except for letters, digits and `_.-~`, and has a suffix for its kind. So
no name can be `.` or `..` or clash with a foreign file, and no key leads out of the directory.

    photos/cat.jpg     photos=d/cat.jpg=m                  its metadata
                       photos=d/cat.jpg=b.<token>          a part of its body
    <100 bytes>        <64 of them>=c/<36 of them>=m       a long piece continues in a directory
"""

import enum
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple
from urllib.parse import quote, unquote_to_bytes

PIECE_BYTES: Final = 64


class Suffix(enum.StrEnum):
    """The suffixes that mark a file name as metadata, the continuation of a long name, or a folder of keys."""

    ABOUT = "=m"
    GOES_ON = "=c"
    DIRECTORY = "=d"


SUFFIXES: Final = frozenset(Suffix)


class DirectoryEntry(NamedTuple):
    """A child of a directory in the order of keys: either an object, or subdirectories whose keys share a prefix.

    For an object, `key` is its key and `directories` is empty. Otherwise `key` is the shared prefix, and `directories`
    has the file name and the key prefix of each subdirectory. Two subdirectories form one entry if their keys may
    interleave, because one continues a long name and the other has the same bytes followed by a slash.
    """

    key: bytes
    directories: tuple[tuple[str, bytes], ...]


def place(key: str) -> tuple[tuple[str, ...], str]:
    """Return the directories in which a key's files are stored, outermost first, and the stem of the file names.

    For example, `photos/cat.jpg` gives `(("photos=d",), "cat.jpg")`.
    """
    directories: list[str] = []
    *above, last = key.encode().split(b"/")
    for between in above:
        end = _go_on(between, directories)
        directories.append(end + Suffix.DIRECTORY)
    stem = _go_on(last, directories)
    return tuple(directories), stem


def children(names: Iterable[str], beginning: bytes) -> Sequence[DirectoryEntry]:
    """Return the objects and subdirectories among a directory's file names, in the byte order of their keys.

    `beginning` is the prefix that all keys in the directory share.
    """
    found: dict[bytes, dict[Suffix, str]] = {}
    for name in names:
        encoded, _, mark = name.rpartition("=")
        if f"={mark}" in SUFFIXES:
            found.setdefault(unquote_to_bytes(encoded), {})[Suffix(f"={mark}")] = name
    ordered: list[tuple[bytes, bool, DirectoryEntry]] = []
    for piece, kinds in found.items():
        key = beginning + piece
        if Suffix.ABOUT in kinds:
            ordered.append((key, False, DirectoryEntry(key, ())))
        below = tuple(
            (kinds[kind], key + (b"/" if kind is Suffix.DIRECTORY else b""))
            for kind in (Suffix.GOES_ON, Suffix.DIRECTORY)
            if kind in kinds
        )
        if below:
            # all keys in either directory sort after every key that is not longer than this
            ordered.append((below[0][1], True, DirectoryEntry(below[0][1], below)))
    ordered.sort()
    return [child for _, _, child in ordered]


def is_left(name: str, stem: str, token: str | None) -> bool:
    """Return whether a file is left over from an interrupted write of the object whose file names have `stem`.

    Leftovers are temporary files, and the part with `token` unless that is None.
    """
    part = f"{stem}=b.{token}"
    return name == part or (name.startswith((f"{stem}{Suffix.ABOUT}.", f"{part}.")) and name.endswith(".tmp"))


def may_have(beginning: bytes, prefix: bytes, after: bytes | None) -> bool:
    """Return whether any key that starts with `beginning` can both have `prefix` and sort after `after`."""
    if not (beginning.startswith(prefix) or prefix.startswith(beginning)):
        return False
    return after is None or after < beginning or after.startswith(beginning)


def is_wanted(key: bytes, prefix: bytes, after: bytes | None) -> bool:
    return key.startswith(prefix) and (after is None or key > after)


def _go_on(piece: bytes, directories: list[str]) -> str:
    while len(piece) > PIECE_BYTES:
        directories.append(quote(piece[:PIECE_BYTES], safe="") + Suffix.GOES_ON)
        piece = piece[PIECE_BYTES:]
    return quote(piece, safe="")
