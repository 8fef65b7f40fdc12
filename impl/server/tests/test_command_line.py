"""The help of `amberio` is complete in a terminal of 80 columns."""

from collections.abc import Iterator
from typing import Any

import pytest

from impl.cli.program import COMMANDS
from impl.server.command_line import commands


def invocations(command: Any, *words: str) -> Iterator[tuple[str, ...]]:
    yield words
    for name, below in getattr(command, "commands", {}).items():
        yield from invocations(below, *words, name)


def test_no_help_is_cut_off(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    program, shown = commands(), {}
    for words in invocations(program):
        assert program.main([*words, "-h"], "amberio", standalone_mode=False) == 0
        shown[" ".join(words)] = capsys.readouterr().out
    assert [name for name, text in shown.items() if "…" in text] == []
    assert [
        name
        for name, text in shown.items()
        if "COMMAND" not in text and f"amberio {name}" not in text.partition("Example:")[2]
    ] == []
    assert all(heading in shown[""] for heading in COMMANDS)
