"""The reader of users' text files: encodings, limits, and messages that name the cause."""

import gzip
import json
import os
import random
import tomllib
import tracemalloc
from collections.abc import Callable
from pathlib import Path

import pytest

from checker.errors import CannotCheck
from checker.support import text
from checker.support.text import (
    LINE_CHARS_MAX,
    NESTING_MAX,
    read_json,
    read_lines,
    read_text,
    read_toml,
    require_shallow,
)
from checker.verdict.known import read_known

TEXT = "Gehälter\n\n😀 \u2028 \u010a\nlast"
ENCODINGS = ["utf-8", "utf-16-le", "utf-16-be"]


def saved(folder: Path, content: str | bytes, name: str = "file") -> Path:
    (folder / name).write_bytes(content.encode() if isinstance(content, str) else content)
    return folder / name


@pytest.mark.parametrize("chunk_bytes", [1, 2, 3, 1000])
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_a_file_from_windows_gives_the_same_text_wherever_its_chunks_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, encoding: str, chunk_bytes: int
) -> None:
    monkeypatch.setattr(text, "_CHUNK_BYTES", chunk_bytes)
    content = ("\ufeff" + TEXT.replace("\n", "\r\n")).encode(encoding)
    for file in (saved(tmp_path, content), saved(tmp_path, gzip.compress(content), "file.gz")):
        assert read_text(file) == TEXT
        assert list(read_lines(file)) == TEXT.split("\n")


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("a\nGehälter\n".encode("cp1252"), "file:2: is not UTF-8 text"),
        ("\ufeff\u010a\n".encode("utf-16-le") + b"\x00\xdca\x00", "file:2: is not UTF-16-LE text"),
        ("a = 1\n".encode("utf-16-le"), "file:1: has a NUL byte.*UTF-16 without a byte-order mark"),
        ("a = 1\n".encode("utf-32"), "file:1: has a NUL byte"),
        (b"a\nb\n\0\0\0", "file:3: has a NUL byte, so it is damaged"),
    ],
)
def test_other_bytes_are_refused_with_their_line(tmp_path: Path, content: bytes, message: str) -> None:
    for read in (read_text, read_toml, read_json, read_known, lambda file: list(read_lines(file))):
        with pytest.raises(CannotCheck, match=message):
            read(saved(tmp_path, content))


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_half_a_character_truncates_the_last_line_of_a_log_but_spoils_a_document(tmp_path: Path, encoding: str) -> None:
    for cut in (1, 2, 3):
        file = saved(tmp_path, "\ufeffa\nb😀".encode(encoding)[:-cut])
        assert list(read_lines(file)) == ["a", "b\0"]
        with pytest.raises(CannotCheck, match="file:2: is not UTF"):
            read_text(file)


@pytest.mark.deep
def test_a_long_line_is_refused_before_the_rest_is_read(tmp_path: Path) -> None:
    assert len(next(read_lines(saved(tmp_path, "x" * LINE_CHARS_MAX + "\n")))) == LINE_CHARS_MAX
    bomb = saved(tmp_path, gzip.compress(b"a\n") + gzip.compress(b"x" * 2**20) * 700, "file.gz")
    sparse = saved(tmp_path, "a\n")
    os.truncate(sparse, 700 * 2**20)
    tracemalloc.start()
    try:
        for file, message in ((bomb, ":2: the line is longer than the limit"), (sparse, ":2: has a NUL byte")):
            with pytest.raises(CannotCheck, match=message):
                list(read_lines(file))
        with pytest.raises(CannotCheck, match="is longer than the limit"):
            read_toml(bomb)
        assert tracemalloc.get_traced_memory()[1] < 4 * LINE_CHARS_MAX
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("read", "nested"),
    [
        (read_toml, lambda levels: ".".join("a" * levels) + " = 1.5"),
        (read_toml, lambda levels: "[" + " . ".join(['"a"'] * levels) + "]"),
        (read_toml, lambda levels: "x = {" + ".".join(["'='"] * levels) + " = 1}"),
        (read_toml, lambda levels: "x = " + "[" * levels + "]" * levels),
        (read_toml, lambda levels: "x = " + "{a = " * levels + "1" + "}" * levels),
        (read_json, lambda levels: "[" * levels + "]" * levels),
        (read_json, lambda levels: '{"}\\"]":' * levels + "1" + "}" * levels),
    ],
)
def test_nesting_is_read_up_to_the_limit_and_refused_beyond_it(
    tmp_path: Path, read: Callable[[Path], object], nested: Callable[[int], str]
) -> None:
    assert read(saved(tmp_path, "\n" + nested(NESTING_MAX)))
    for levels in (NESTING_MAX + 1, 20_000):
        with pytest.raises(CannotCheck, match=f"file:2: is nested deeper than the limit of {NESTING_MAX} levels"):
            read(saved(tmp_path, "\n" + nested(levels)))


@pytest.mark.deep
def test_a_string_or_a_comment_neither_counts_as_nesting_nor_hides_it(tmp_path: Path) -> None:
    rng, valid = random.Random(1), 0
    pieces = ['"', "'", "\\", "\\\\", "\n", "#", "[" * 99, "]" * 99, "." * 99]
    for _ in range(600):
        quote = rng.choice(['"', "'", '"""', "'''"])
        content = "".join(rng.choices(pieces, k=rng.randrange(5)))
        start = f"x = [ # {rng.choice(pieces)}\n{quote}{content}{quote}, {'1.5, ' * 70}"
        try:
            expected = tomllib.loads(start + "[]]")
        except tomllib.TOMLDecodeError:
            continue
        if expected["x"][-1] == []:
            valid += 1
            assert read_toml(saved(tmp_path, start + "[]]")) == expected
            with pytest.raises(CannotCheck, match="nested deeper"):
                read_toml(saved(tmp_path, start + "[" * NESTING_MAX + "]" * NESTING_MAX + "]"))
            require_shallow(json.dumps([content, *[[]] * 99]), tmp_path)
    assert valid > 200


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ('{"a": [{"b": 1, "c": 2, "\\u0062": 1}]}', "the key 'b' is repeated"),
        ("[NaN]", "NaN is not a number"),
        ('{"a": 1,\n}', "is not JSON: .*line"),
    ],
)
def test_json_that_readers_disagree_about_is_refused(tmp_path: Path, content: str, message: str) -> None:
    with pytest.raises(CannotCheck, match=message):
        read_json(saved(tmp_path, content))
