"""Every command of `amberio`, `checker` and `tracegen` has help in the same style."""

import re
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import typer

import checker.cli.main
import tracegen.cli.main
from impl.server import command_line
from integration.support.packages import ROOT

PROGRAMS: dict[str, Callable[[], Any]] = {
    "amberio": command_line.commands,
    "checker": lambda: typer.main.get_command(checker.cli.main.app),
    "tracegen": lambda: typer.main.get_command(tracegen.cli.main.app),
}
TYPER_NOTATION = re.compile(r"<[a-z].*>|x[<>]=|\[(default|required)|\[\[|[│…\b]")
SENTENCE = re.compile(r"(?!(Its?|That|Those|Or|But|Of|For|Such|As|Instead|Even)\b)[A-Z]\S*( \S+){2,}\.")
"""At least three words and a full stop, with a beginning that does not lean on another text."""


def walk(command: Any, *words: str) -> Iterator[tuple[tuple[str, ...], Any]]:
    yield words, command
    for name in getattr(command, "commands", ()):
        yield from walk(command.get_command(None, name), *words, name)


def flaws(name: str, command: Any, page: str) -> Iterator[str]:
    yield from (f"unreadable: {line}" for line in page.splitlines() if len(line) > 80 or TYPER_NOTATION.search(line))
    if hasattr(command, "commands"):
        yield from (f"{each} is not listed" for each in command.commands if f"\n  {each} " not in page)
    elif name not in page.partition("\nExamples:\n")[2] or "\nExit codes:\n  0  " not in page:
        yield "no example, or no exit codes"
    for each in (each for each in command.params if not each.hidden):
        if not SENTENCE.fullmatch(each.help or ""):
            yield f"{each.name} has no text that stands alone: {each.help}"
        if each.param_type_name == "option" and not (each.is_flag or each.metavar):
            yield f"{each.name} has no metavar"
        if any(option != option.lower() for option in each.opts):
            yield f"Typer has named {each.opts} after its metavar; declare the name"


@pytest.mark.parametrize("program", PROGRAMS)
def test_the_help_of_every_command_is_complete_and_readable(program: str, capsys: pytest.CaptureFixture[str]) -> None:
    root, found = PROGRAMS[program](), list[str]()
    for words, command in walk(root):
        assert root.main([*words, "-h"], program, standalone_mode=False) == 0
        name = " ".join((program, *words))
        found += (f"{name}: {flaw}" for flaw in flaws(name, command, capsys.readouterr().out))
    assert not found, "\n".join(found)


def test_the_server_and_the_checker_have_the_same_layout_of_help() -> None:
    assert (ROOT / "impl/cli/help.py").read_bytes() == (ROOT / "checker/cli/help.py").read_bytes()
