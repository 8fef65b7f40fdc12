"""A consistent copy of the traces of a running cluster.

Nodes keep writing while their files are copied, so a copy may contain an event without its cause. The files are
therefore measured twice, and copied up to the second size. An event is written before any message that depends on it is
sent, so every event within the first sizes has its causes within the second sizes.

Events whose causes are missing are then cut off, but only between the two sizes, so the checker still finds any earlier
gap. The result is a consistent cut: a prefix of some order in which the events may have happened.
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
"""The size in bytes of each trace file, by file name. Each size ends at a line boundary."""

PIECE_BYTES: Final = 2 * 1024 * 1024
_LINE_BYTES_MAX: Final = 4 * 1024 * 1024


class TraceSource(Protocol):
    """Read access to the growing trace files of all nodes.

    Both methods must raise `AmberioError` if a node does not respond.
    """

    async def sizes(self) -> Sizes:
        """Return the current size in bytes of each trace file, by file name, counting only complete lines."""

    async def read(self, name: str, offset: int) -> bytes:
        """Return some bytes of the named trace file, starting at `offset`, or b"" at the end of the file."""


class Line(msgspec.Struct, frozen=True):
    """The fields of a trace event that order it: its number in the trace, its time, and the ids of its causes."""

    seq: int
    time_ms: int
    cause: tuple[str, ...] = ()


decode_line: Final = msgspec.json.Decoder(Line).decode


def read_piece(file: Path, offset: int) -> bytes:
    """Return at most `PIECE_BYTES` of a trace file, starting at `offset`.

    Raises:
        NeverWritten: The file is missing or cannot be read.
    """
    try:
        with file.open("rb") as opened:
            opened.seek(offset)
            return opened.read(PIECE_BYTES)
    except OSError as error:
        raise NeverWritten(f"the trace {file.name} cannot be read: {error.strerror}") from None


async def take_snapshot(source: TraceSource, directory: Path, bytes_max: float) -> None:
    """Copy the traces of a running cluster into an empty directory, and cut them at a consistent point.

    Raises:
        TooLarge: The traces together are larger than `bytes_max`.
        NotReady: A node restarted or a file shrank in the meantime. The caller may retry.
        AmberioError: A node does not respond.
        OSError: A copy cannot be written.
        msgspec.DecodeError: A line of a trace is damaged.
    """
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
    """Truncate each trace file before its first event whose cause is missing, until no such event is left.

    Args:
        certain: For each file name in `directory`, the number of leading bytes that are kept in any case.
    """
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
    """Return whether any cause lies beyond the end of its trace. `counts` has each trace's last event number.

    A cause in a trace that was not copied is ignored. Such a trace belongs to an earlier incarnation, so waiting would
    not bring its events.
    """
    return any(int(seq) > counts.get(stem, inf) for stem, _, seq in (cause.rpartition(".") for cause in causes))


def _tail(file: Path, offset: int) -> tuple[int, list[tuple[int, Line]]]:
    """Return the number of a file's last event, and an (offset, event) pair for each event from `offset` on."""
    with file.open("rb") as opened:
        start = opened.seek(max(0, offset - _LINE_BYTES_MAX))
        last = decode_line(opened.read(offset - start).rstrip().rpartition(b"\n")[2]) if offset else Line(0, 0)
        tail = []
        for text in opened:
            last = decode_line(text)
            tail.append((offset, last))
            offset += len(text)
    return last.seq, tail
