"""A user's files are read as Windows saves them, and responses that differ stay different."""

import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tracegen.cli.options import read_seeds
from tracegen.core.errors import HarnessError
from tracegen.core.system import Address
from tracegen.systems.dependencies import read_dependencies
from tracegen.systems.loading import load, load_scenario
from tracegen.systems.templates import RequestTemplate

FILES: dict[str, tuple[str, Callable[[Path], object], object]] = {
    "plug-in": ('options = { a = "é" }\n', lambda file: load(str(file)).options, {"a": "é"}),
    "scenario": (
        'name = "a"\ndescription = "é"\nsystem = "toy"\n',
        lambda file: load_scenario(str(file))[1].description,
        "é",
    ),
    "application": (
        '# /// script\n# dependencies = ["a"]\n# ///\n',
        lambda file: read_dependencies(file, {}).packages,
        ("a",),
    ),
    "seeds": ("1\n2\n", read_seeds, (1, 2)),
}


@pytest.mark.parametrize("kind", FILES)
def test_a_file_is_read_in_the_encoding_that_it_names_and_in_no_other(kind: str, tmp_path: Path) -> None:
    (text, read, expected), file = FILES[kind], tmp_path / "mine.toml"
    for encoding in ("utf-8-sig", "utf-16"):
        file.write_text(text, encoding=encoding, newline="\r\n")
        assert read(file) == expected
    file.write_text(f"{text}# é\n", encoding="cp1252")
    with pytest.raises(HarnessError, match="save the file as UTF-8"):
        read(file)


def test_responses_that_are_not_utf8_stay_different() -> None:
    def printed(response: bytes) -> object:
        command = (sys.executable, "-c", f"import os; os.write(1, {response!r})")
        return RequestTemplate(run=command, timeout_s=60).send(Address("", 0), {})

    assert len({printed(each) for each in (b"\xfe", b"\xff", rb"\xff")}) == 3
