"""Prepares copies of a trace module's files that read a given log, on any release of TLC. The originals never change.

Modules name their log in many ways, so the copies get another argument wherever they read it. A TLC without the modules
Json and IOUtils gets substitutes, in which the content of each file and the environment are literals.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from checker.errors import CannotCheck
from checker.tla import tla_source
from checker.tla.libraries import module_texts, without_comments, write_modules
from checker.tla.literals import literal
from checker.tla.tla_formula import one_line
from checker.tla.tla_source import Source
from checker.tla.tlc import Tool
from checker.trace_module.log import Log, placeholder_fields, read_json

LOG_FILE: Final = "log.json"
_READ: Final = re.compile(r"\b(nd)?JsonDeserialize\s*\((?![^()]*\)\s*==)")
_EXIT: Final = re.compile(r'TLCSet\s*\(\s*"exit"\s*,\s*TRUE\s*\)')
_CONFIG: Final = re.compile(r'TLCGet\s*\(\s*"config"\s*\)')
_CONFIG_VALUE: Final = '[mode |-> "bfs", worker |-> 1]'
"""The result of `TLCGet("config")` for a TLC that lacks it. A current TLC also says "bfs" for a depth-first search."""


class Read(NamedTuple):
    """A place where a module reads a JSON file.

    `has_lines` is true for ndJsonDeserialize and false for JsonDeserialize. `span` locates the call's argument.
    """

    has_lines: bool
    argument: str
    span: slice


def reads_in(text: str) -> Iterator[Read]:
    """Yield the calls that read JSON in TLA+ text without comments."""
    for found in _READ.finditer(text):
        depth = 1
        for offset, token in tla_source.tokens(text[found.end() :]):
            if not (depth := depth + (token == "(") - (token == ")")):
                span = slice(found.end(), found.end() + offset)
                yield Read(bool(found[1]), one_line(text[span]), span)
                break


def text_behind(source: Source, formula: str) -> str:
    """Return a formula together with the bodies of all definitions that it uses, at any depth."""
    used = source.used_by(re.findall(r"\w+(?:!\w+)*", formula))
    return "\n".join([formula, *(source.definitions[name].body for name in sorted(used))])


def substitutes(
    tool: Tool, libraries: Sequence[Path], files: Mapping[str, Any], environment: Mapping[str, str]
) -> dict[str, str]:
    """Return the text of the modules Json and IOUtils, as far as this TLC cannot run the real ones.

    Args:
        files: The JSON value of each file that may be read, by the name under which it is read.
        environment: The value of IOEnv.

    Raises:
        CannotCheck: A file has a null, which the real module refuses too.
    """
    modules = {}
    if "Json" in tool.features.missing_modules:
        cases = "".join(f"name__ = {literal(name)} -> Json{number}__\n  [] " for number, name in enumerate(files))
        modules["Json"] = [
            *(f"Json{number}__ == {_json_literal(value)}" for number, value in enumerate(files.values())),
            f"JsonDeserialize(name__) == CASE {cases or 'FALSE -> 0 [] '}"
            f'OTHER -> Assert(FALSE, <<name__, "was not found, or is a computed name, which needs a current TLC">>)',
            "ndJsonDeserialize(name__) == JsonDeserialize(name__)",
        ]
    jars = [each for each in (*libraries, tool.community) if each and each.is_file() and tool.features.can_link(each)]
    if "IOUtils" not in module_texts(jars):
        numbers = {text: int(text) for text in environment.values() if re.fullmatch(r"-?[0-9]{1,9}", text)}
        modules["IOUtils"] = [f"IOEnv == {literal(dict(environment))}", f"atoi(text__) == {literal(numbers)}[text__]"]
    head = "LOCAL INSTANCE Integers\nLOCAL INSTANCE TLC"
    return {name: "\n".join([f"---- MODULE {name} ----", head, *lines, "====\n"]) for name, lines in modules.items()}


class Inputs:
    """The files that TLC needs for one trace module, whose sequence of events is the expression `events`.

    The module may read further JSON files. They are looked for in the working directory, and then beside `file`.

    Raises:
        CannotCheck: The events come from several files.
    """

    def __init__(self, tool: Tool, libraries: Sequence[Path], source: Source, file: Path, events: str) -> None:
        self.tool = tool
        self.libraries = libraries
        self._source = source
        self._folder = file.parent
        self._others: dict[Path, bool] = {}
        """Whether each further file has one value on each line, by its absolute path."""
        texts = {name: without_comments(text[max(text.find("----"), 0) :]) for name, text in source.texts.items()}
        texts[file.stem] = re.sub(r"\bLOCAL(?=\s+(?!INSTANCE)\w)", "     ", texts[file.stem])  # the search extends it
        self._environment = _variables_in(" ".join(texts.values()))
        of_log = self._reads_of_log(events)
        self.has_lines = of_log[0].has_lines
        """Whether a log has one record on each line, instead of being one JSON document."""
        self._log_arguments = {each.argument for each in of_log}
        self._texts = {
            name: source.texts[name].partition("----")[0] + self._adapted(text) for name, text in texts.items()
        }

    def write(self, log: Log, folder: Path) -> None:
        """Write the modules and the log into an empty folder. Raises CannotCheck if TLC could not read a file."""
        files = {LOG_FILE: log.value}
        for path, has_lines in self._others.items():
            values = read_json(path, has_lines=has_lines)
            if fields := placeholder_fields(values.values()):  # a current TLC reads the original
                raise CannotCheck(
                    f"{path}: TLC has only integers of 32 bits; change or remove the field {min(fields)!r}"
                )
            files[str(path)] = list(values.values()) if has_lines else values[0]
        write_modules(self._texts | substitutes(self.tool, self.libraries, files, self._environment), folder)
        (folder / LOG_FILE).write_text(log.text, encoding="utf-8")

    def _reads_of_log(self, events: str) -> list[Read]:
        """Return the calls that read the log. Several are alternatives, such as the branches of one IF."""
        definitions = self._source.definitions
        bodies = [definitions[name].body for name in sorted(self._source.used_by(re.findall(r"\w+", events)))]
        reading = [body for body in bodies if any(reads_in(body))]
        reads = [each for body in reading for each in reads_in(body)]
        arguments = sorted({each.argument for each in reads})
        are_branches = len(reading) == 1 and len(re.findall(r"\bELSE\b", reading[0])) >= len(reads) - 1
        if len(arguments) > 1 and not are_branches:
            raise CannotCheck(f"{events} depends on several files ({', '.join(arguments)}); merge them into one log")
        names = set(filter(str.isidentifier, tla_source.NAME.findall(" ".join(arguments))))
        defined = {*self._source.levels, *self._source.constants, *re.findall(r"(\w+)\s*==", " ".join(reading))}
        if bound := names - defined - {"IF", "THEN", "ELSE", "DOMAIN", "CASE", "OTHER"}:
            raise CannotCheck(f"the name of the log depends on {min(bound)}; let {events} read one file directly")
        return reads

    def _adapted(self, text: str) -> str:
        for read in reversed(list(reads_in(text))):
            argument = literal(LOG_FILE) if read.argument in self._log_arguments else self._located(read)
            padding = re.sub(r"\S", " ", text[read.span])  # TLC's messages keep their line numbers
            padding = padding if "\n" in padding else padding[len(argument) :]
            text = text[: read.span.start] + argument + padding + text[read.span.stop :]
        text = _EXIT.sub(lambda found: "TRUE" + re.sub(r"\S", " ", found[0][4:]), text)  # the search ends itself
        return _CONFIG.sub(_CONFIG_VALUE, text) if self.tool.features.missing_modules else text

    def _located(self, read: Read) -> str:
        """Return an argument that names the same file from TLC's scratch directory."""
        text, paths = text_behind(self._source, read.argument), {}
        for name in (*re.findall(r'"([^"\\]+)"', text), *_variables_in(text).values()):
            if path := next(filter(os.path.isfile, (Path(name), self._folder / name)), None):
                self._others[path.resolve()], paths[name] = read.has_lines, str(path.resolve())
        cases = "".join(f"IF ({read.argument}) = {literal(name)} THEN {literal(paths[name])} ELSE " for name in paths)
        return f"{cases}({read.argument})"


def _variables_in(text: str) -> dict[str, str]:
    """Return the environment variables that TLA+ text may read."""
    names = re.findall(r'(?:IOEnv\s*\.|")(\w+)', text)
    return {name: os.environ[name] for name in names if name in os.environ}


def _json_literal(value: Any) -> str:
    """Return a JSON value as TLC's own module Json reads it."""
    if isinstance(value, list):  # SANY is very slow on long lines
        return "<<" + ",\n".join(map(_json_literal, value)) + ">>"
    if isinstance(value, dict) and value:
        if all(re.fullmatch(r"[a-z]\w*", name, re.ASCII) for name in value):
            return "[" + ", ".join(f"{name} |-> {_json_literal(each)}" for name, each in value.items()) + "]"
        return "(" + " @@ ".join(f"{literal(name)} :> {_json_literal(each)}" for name, each in value.items()) + ")"
    if value is None:
        raise CannotCheck("TLC cannot read the JSON value null; leave such fields out")
    return literal(value)
