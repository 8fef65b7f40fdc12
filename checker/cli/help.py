"""The layout of `--help` for `amberio`, `checker` and `tracegen`: plain text of at most 80 columns.

The server and the checker must not import each other, so impl/cli/help.py and checker/cli/help.py are two copies of
this file. integration/project/test_help.py keeps them equal.

Two kinds of paragraph in a command's help or epilog become sections after the options. One begins with "Example:" and
has a command on each line. The other begins with "Exit codes:" and has a code and its meaning on each line.
"""

import re
from collections.abc import Iterable, Iterator
from enum import Enum
from textwrap import fill
from typing import Any, Final

from typer.core import TyperArgument, TyperCommand, TyperGroup, TyperOption

COLUMNS: Final = 80
TERM_COLUMNS_MAX: Final = 22
"""The width of the longest option that has its text beside it. A longer option has its text below."""
_EXAMPLE: Final = "Example:"
_EXIT_CODES: Final = "Exit codes:"
_SHELL_WORD: Final = re.compile(r"""(?:--\S+ (?!-))?(?:"[^"]*"|'[^']*'|\S)+""")
"""A word of a shell command, or an option together with its value."""

HelpRow = tuple[str, str, str]
"""The heading of a section, a term in that section, and the text that explains the term."""


class PlainCommand(TyperCommand):
    """A command whose help has this module's layout."""

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        return ["[OPTIONS]", *(_argument(each) for each in self.params if isinstance(each, TyperArgument))]

    def format_help(self, ctx: Any, formatter: Any) -> None:
        formatter.write(_page(self, ctx, ()))


class PlainGroup(TyperGroup):
    """A group of commands whose help has this module's layout."""

    def command_rows(self) -> Iterator[HelpRow]:
        """Yield the heading, the name and the summary of each command."""
        for name, command in self.commands.items():
            yield _heading(command, "Commands"), name, command.short_help or (command.help or "").partition("\n\n")[0]

    def format_help(self, ctx: Any, formatter: Any) -> None:
        formatter.write(_page(self, ctx, self.command_rows()))
        formatter.write("\n\n" + _wrapped(f"For options and examples, run: {ctx.command_path} COMMAND --help"))


def exit_codes_paragraph(meanings: Iterable[str]) -> str:
    """Return the paragraph of an epilog that explains the exit codes from 0 on. An empty meaning skips its code."""
    return "\n".join([_EXIT_CODES, *(f"{code} {meaning}" for code, meaning in enumerate(meanings) if meaning)])


def _page(command: TyperCommand | TyperGroup, ctx: Any, commands: Iterable[HelpRow]) -> str:
    prose, examples, codes = list[str](), list[str](), list[HelpRow]()
    for paragraph in f"{command.help or ''}\n\n{command.epilog or ''}".strip().split("\n\n"):
        if paragraph.startswith(_EXAMPLE):
            examples += map(_example, paragraph.removeprefix(_EXAMPLE).splitlines())
        elif paragraph.startswith(_EXIT_CODES):
            codes += (("Exit codes", *line.partition(" ")[::2]) for line in paragraph.splitlines()[1:])
        else:
            prose.append(_wrapped(paragraph))
    parts = [
        _wrapped(" ".join([ctx.command_path, *command.collect_usage_pieces(ctx)]), "Usage: "),
        *prose,
        *_sections(commands),
        *_sections(_parameter_rows(command.get_params(ctx))),
        "\n".join(["Examples:", *examples]) if examples else "",
        *_sections(codes),
    ]
    return "\n\n".join(filter(None, parts))


def _parameter_rows(parameters: Iterable[Any]) -> Iterator[HelpRow]:
    for each in sorted(parameters, key=lambda each: not isinstance(each, TyperArgument)):
        if isinstance(each, TyperArgument):
            yield "Arguments", _metavar(each), f"{each.help} {_default(each)}"
        elif not each.hidden:
            yield _heading(each, "Options"), _option(each), " ".join(_option_sentences(each))


def _option(option: TyperOption) -> str:
    names = ", ".join(sorted([*option.opts, *option.secondary_opts], key=lambda name: name.startswith("--")))
    return names if option.is_flag else f"{names} {_metavar(option)}"


def _option_sentences(option: TyperOption) -> Iterator[str]:
    yield option.help or ""
    if option.multiple:
        yield "May be repeated."
    yield "Required." if option.required else _default(option)
    if variables := option.envvar:
        yield f"Environment: {variables if isinstance(variables, str) else ', '.join(variables)}."


def _default(parameter: TyperArgument | TyperOption) -> str:
    value = parameter.show_default if isinstance(parameter.show_default, str) else parameter.default
    if isinstance(value, bool):
        value = (parameter.opts if value else parameter.secondary_opts)[0] if parameter.secondary_opts else None
    elif isinstance(value, float):
        value = f"{value:g}"
    elif isinstance(value, Enum):
        value = value.value
    return "" if value in (None, "") else f"Default: {value}."


def _argument(argument: TyperArgument) -> str:
    name = _metavar(argument) + ("" if argument.nargs == 1 else "...")
    return name if argument.required else f"[{name}]"


def _metavar(parameter: TyperArgument | TyperOption) -> str:
    return parameter.metavar or str(parameter.name).upper()


def _heading(item: object, default: str) -> str:
    heading = getattr(item, "rich_help_panel", None)
    return heading if isinstance(heading, str) else default


def _sections(rows: Iterable[HelpRow]) -> list[str]:
    """Return one section for each heading, with the texts of all sections in the same column."""
    rows, sections = list(rows), dict[str, list[str]]()
    width = max((len(term) for _, term, _ in rows if len(term) <= TERM_COLUMNS_MAX), default=0)
    for heading, term, text in rows:
        lines = sections.setdefault(heading, [f"{heading}:"])
        if len(term) > width:
            lines.append(f"  {term}")
        lines.append(_wrapped(text, f"  {'' if len(term) > width else term:{width}}  "))
    return ["\n".join(lines) for lines in sections.values()]


def _example(command: str) -> str:
    """Indent a command, and continue long lines with a backslash, so that the result can be pasted into a shell."""
    lines = [" "]
    for word in _SHELL_WORD.findall(command):
        if len(f"{lines[-1]} {word} \\") > COLUMNS:
            lines.append("     ")
        lines[-1] += f" {word}"
    return " \\\n".join(lines)


def _wrapped(text: str, prefix: str = "") -> str:
    words, margin = " ".join(text.split()), " " * len(prefix)
    return fill(words, COLUMNS, initial_indent=prefix, subsequent_indent=margin, break_on_hyphens=False)
