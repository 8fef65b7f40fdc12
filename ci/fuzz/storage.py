"""The fuzz target for storage engines, which must return any paths and bodies exactly as they were stored.

The target then corrupts one file of the engine `files`. That engine may report the damage, but must never return wrong
data.
"""

from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

from impl.base.errors import Damaged, InvalidArgument
from impl.base.model import PATH_BYTES_MAX, Ballot, Head, Register
from impl.config.limits import ADVANCED_DEFAULTS
from impl.storage.engine import Batch, CorruptRows, DiskScan, Engine, Put
from impl.storage.engines import EngineOptions, open_engine
from impl.storage.memory import MemoryDisk, MemoryQuota
from impl.storage.sqlite.engine import Sqlite

STEPS_MAX: Final = 12
SEEDS: Final = (
    b"\x05\x20x\nPa/b\tone\nPa\t\nR\nPa/b\ttwo\nDa\nLa/",
    b"\x02\x00\nP../..//%2F.rec\t{}\nP.\t\xff\nR\nP" + "é".encode() * 120 + b"\tlong\nL\xc3\xa9",
    b"\x01\x90\x00\x00\nPa.rec/b\tx\nPa\ty\nR\nDa.rec/b\nR\nL",
)
_DIRECTORY: Final = Path("/fuzz")


def run(fuzzed: bytes) -> None:
    """Run a fuzzed script on the `files` and SQLite engines, compare both with a model, and then corrupt a file.

    The first line describes the corruption: a byte that selects the file, a byte for the offset, and the bytes to write
    there. If there are no bytes to write, the file is removed. Each further line is a step: `Ppath<tab>body` puts,
    `Dpath` deletes, `Lprefix` lists, and anything else reopens the `files` engine.
    """
    harm, *steps = fuzzed.split(b"\n")
    budget = MemoryQuota(1 << 30)
    opening = EngineOptions(MemoryDisk(budget), budget)
    files, sqlite, model = open_engine("files", _DIRECTORY, opening), _sqlite(), dict[str, Register]()
    try:
        for number, step in enumerate(steps[:STEPS_MAX], start=1):
            text, _, body = step[1:].partition(b"\t")
            path = _path(text)
            if step.startswith(b"L"):
                _compare(model, path, files, sqlite)
            elif step.startswith((b"P", b"D")):
                register = _register(number, body)
                batch = Batch(puts=[Put(path, 0, register)]) if step.startswith(b"P") else Batch(gone=[path])
                for engine in (files, sqlite):
                    engine.commit(batch)
                model = {other: each for other, each in model.items() if other != path}
                model |= {put.path: put.register for put in batch.puts}
            else:
                files = open_engine("files", _DIRECTORY, opening)
        _compare(model, "", files, sqlite)
    finally:
        sqlite.commit(Batch(gone=list(model)))
    _harm(harm, opening, model)


def _harm(harm: bytes, opening: EngineOptions, model: dict[str, Register]) -> None:
    disk = opening.disk
    open_engine("files", _DIRECTORY, opening)  # the journal's last commit could vanish unnoticed: marks are for that
    which, at = harm.ljust(2, b"\0")[:2]
    names = disk.names_below(_DIRECTORY)
    file = _DIRECTORY / names[which % len(names)]
    content = disk.read(file)
    disk.remove(file)
    if harm[2:]:
        disk.write_durably(file, [content[:at], harm[2:], content[at + len(harm[2:]) :]])
    with suppress(Damaged):
        files = open_engine("files", _DIRECTORY, opening)
        for path, register in model.items():
            with suppress(CorruptRows):
                assert files.read_all([path]) == {path: register}, "a change of a file went unnoticed"


def _compare(model: dict[str, Register], prefix: str, *engines: Engine) -> None:
    wanted = sorted((path for path in model if path.startswith(prefix)), key=str.encode)
    for engine in engines:
        assert engine.read_all(list(model)) == model
        for with_heads in (True, False):
            rows, _ = engine.scan(
                DiskScan(prefix, None, STEPS_MAX + 1, False, False, with_heads, ADVANCED_DEFAULTS.scan_bytes_max, False)
            )
            assert [path for path, _ in rows.registers] == wanted


def _path(text: bytes) -> str:
    """Decode bytes as a path, or raise `InvalidArgument` for invalid UTF-8 or excess length, like the APIs."""
    if len(text) <= PATH_BYTES_MAX:
        with suppress(UnicodeDecodeError):
            return text.decode()
    raise InvalidArgument("that is no path")


def _register(number: int, body: bytes) -> Register:
    ballot = Ballot(number, "n1")
    return Register(ballot, ballot, Head(number, False, "etag", len(body), body.decode("latin-1"), 0, body, (), ()))


@cache
def _sqlite() -> Sqlite:
    return Sqlite(Path(":memory:"))
