"""A consistent copy of the traces of a running cluster.

Nodes keep writing while their files are copied, so a copy may have an event without its cause. Therefore the files are
measured twice. An event is written before any message that depends on it, so the causes of all that the first round
saw are within the second. Only lines between the two sizes are ever cut off, and a hole before them is still found by
the checker. What remains is a consistent cut: a prefix of some order in which the events may have happened.
"""

import asyncio
import os
from collections.abc import Mapping, Sequence
from math import inf
from pathlib import Path
from typing import Annotated, Final, Protocol

import msgspec

from impl.base.errors import NeverWritten, NotReady, TooLarge

TraceName = Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9_-]+\.[0-9]+\.ndjson$")]
Sizes = dict[TraceName, int]
"""The bytes in each trace file. They end with a whole line."""

PIECE_BYTES: Final = 2 * 1024 * 1024
_LINE_BYTES_MAX: Final = 4 * 1024 * 1024


class TraceSource(Protocol):
    """The trace files of all nodes. Raises AmberioError if one cannot be asked."""

    async def sizes(self) -> Sizes: ...
    async def read(self, name: str, offset: int) -> bytes:
        """Some bytes from this offset on; none at the end."""


class Line(msgspec.Struct, frozen=True):
    """The fields of an event that are needed here."""

    seq: int
    time_ms: int
    cause: tuple[str, ...] = ()


decode_line: Final = msgspec.json.Decoder(Line).decode


def read_piece(file: Path, offset: int) -> bytes:
    """At most PIECE_BYTES of a trace file. Raises NeverWritten."""
    try:
        with file.open("rb") as opened:
            opened.seek(offset)
            return opened.read(PIECE_BYTES)
    except OSError as error:
        raise NeverWritten(f"the trace {file.name} cannot be read: {error.strerror}") from None


async def take_snapshot(source: TraceSource, directory: Path, bytes_max: float) -> None:
    """Copy the traces into an empty directory. Raises AmberioError, OSError, and DecodeError for a damaged line."""
    first, second = await source.sizes(), await source.sizes()
    if first.keys() != second.keys():
        raise NotReady("a node has just restarted; try again")
    if (total_bytes := sum(second.values())) > bytes_max:
        raise TooLarge(f"the traces have {total_bytes:,} bytes, and a node checks {bytes_max:,}; use `amberio verify`")
    for name, size_bytes in second.items():
        with (directory / name).open("xb") as file:
            while (offset := file.tell()) < size_bytes:
                if not (piece := await source.read(name, offset)):
                    raise NotReady(f"{name} has shrunk while it was copied; try again")
                await asyncio.to_thread(file.write, piece[: size_bytes - offset])
    await asyncio.to_thread(cut_consistently, directory, first)


def cut_consistently(directory: Path, certain: Mapping[str, int]) -> None:
    """Cut each file before its first event whose cause is missing, but keep at least the `certain` bytes."""
    counts: dict[str, int] = {}
    tails: dict[Path, list[tuple[int, Line]]] = {}
    for name, size_bytes in certain.items():
        file = directory / name
        counts[file.stem], tails[file] = _tail(file, size_bytes)
    is_cut = True
    while is_cut:
        is_cut = False
        for file, tail in tails.items():
            at = next((at for at, (_, line) in enumerate(tail) if _lacks(counts, line.cause)), None)
            if at is not None:
                offset, line = tail[at]
                os.truncate(file, offset)
                del tail[at:]
                counts[file.stem], is_cut = line.seq - 1, True


def _lacks(counts: Mapping[str, int], causes: Sequence[str]) -> bool:
    """A trace that was not copied is of an earlier incarnation: waiting would not bring its events."""
    return any(int(seq) > counts.get(stem, inf) for stem, _, seq in (cause.rpartition(".") for cause in causes))


def _tail(file: Path, offset: int) -> tuple[int, list[tuple[int, Line]]]:
    """The number of a file's last event, and its events from `offset` on, each with its own offset."""
    with file.open("rb") as opened:
        start = opened.seek(max(0, offset - _LINE_BYTES_MAX))
        last = decode_line(opened.read(offset - start).rstrip().rpartition(b"\n")[2]) if offset else Line(0, 0)
        tail = []
        for text in opened:
            last = decode_line(text)
            tail.append((offset, last))
            offset += len(text)
    return last.seq, tail
