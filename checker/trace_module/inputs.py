"""Prepares copies of a trace module's files that read a given log, on any release of TLC. The originals never change.

Modules name their log in many ways, so the copies get another argument wherever they read it. A TLC without the modules
Json and IOUtils gets substitutes, which read serialized copies of the files, and have the environment as a literal.
"""

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from checker.errors import CannotCheck
from checker.tla import expression as ex
from checker.tla import serialized
from checker.tla.expression import Expression, Kind, canonical
from checker.tla.libraries import module_texts, without_comments, write_modules
from checker.tla.literals import literal
from checker.tla.tla_source import Source
from checker.tla.tlc import Tool
from checker.trace_module.log import Log, columns, placeholder_fields, read_json

LOG_FILE: Final = "log.json"
LEVEL: Final = "level__"
"""The variable that replaces `TLCGet("level")` in a module that uses it as its position."""
EXIT_REGISTER: Final = 9998
"""The register of TLC that replaces "exit" in `TLCSet`, so that a module cannot cut the search short."""
_HAS_LINES: Final = {"ndJsonDeserialize": True, "JsonDeserialize": False}
_LOCAL: Final = re.compile(r'("(?:[^"\\\n]|\\.)*")|\bLOCAL(?=\s+(?!INSTANCE)\w)')
_CONFIG_VALUE: Final = '[mode |-> "bfs", worker |-> 1]'
"""The result of `TLCGet("config")` for a TLC that lacks it. A current TLC also says "bfs" for a depth-first search."""


class Read(NamedTuple):
    """A place where a module reads a JSON file.

    `has_lines` is true for ndJsonDeserialize and false for JsonDeserialize.
    """

    has_lines: bool
    argument: Expression


def reads_in(expressions: Iterable[Expression]) -> list[Read]:
    """Return those of the expressions that are calls which read JSON."""
    calls = ((ex.spelling(each.operator), each.operands) for each in expressions)
    return [Read(_HAS_LINES[name], operands[0]) for name, operands in calls if name in _HAS_LINES and operands]


def strings_in(expressions: Iterable[Expression]) -> set[str]:
    """Return the values of those of the expressions that are string literals."""
    return {each.name for each in expressions if each.kind == Kind.STRING}


def register_of(call: Expression, operator: str) -> str | None:
    """Return "exit" for `TLCSet("exit", ...)`, and so on, if the expression is such a call of `operator`."""
    is_named = ex.spelling(call.operator) == operator and call.operands and call.operands[0].kind == Kind.STRING
    return call.operands[0].name if is_named else None


def substitutes(
    tool: Tool, libraries: Sequence[Path], files: Sequence[str], environment: Mapping[str, str]
) -> dict[str, str]:
    """Return the text of the modules Json and IOUtils, as far as this TLC cannot run the real ones.

    Args:
        files: The names under which files may be read. Their values are in `0.value`, `1.value`, and so on.
        environment: The value of IOEnv.
    """
    modules: dict[str, list[str]] = {}
    if "Json" in tool.features.missing_modules:
        cases = "".join(f"name__ = {literal(name)} -> Json{number}__\n  [] " for number, name in enumerate(files))
        modules[serialized.MODULE] = [f"{serialized.OPERATOR}(file__) == FALSE"]
        modules["Json"] = [
            f"LOCAL INSTANCE {serialized.MODULE}",
            *(f'Json{number}__ == {serialized.OPERATOR}("{number}.value")' for number in range(len(files))),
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


def without_exits(source: Source) -> dict[str, str]:
    """Return the text of each module, with `EXIT_REGISTER` in place of "exit"."""
    exits = (each for each in source.walk() if register_of(each, "TLCSet") == "exit")
    return _edited(source, ((each.operands[0], str(EXIT_REGISTER)) for each in exits))


def with_level_variable(source: Source, root: str) -> dict[str, str]:
    """Return the text of each module with `LEVEL` in place of `TLCGet("level")`, and a module that declares it.

    Releases of TLC differ in the level that they give under a prime and in an invariant. A variable works on all.
    """
    texts = _edited(source, ((each, LEVEL) for each in source.walk() if register_of(each, "TLCGet") == "level"))
    for name, text in texts.items():
        if name == root or text != source.texts[name]:
            # SANY's tree has no span for a module's header.
            header = re.search(rf"-{{4,}}\s*MODULE\s+{name}\s*-{{4,}}(\s*EXTENDS\b)?", code := without_comments(text))
            assert header is not None
            addition = " Level__," if header[1] else " EXTENDS Level__ "
            texts[name] = code[: header.end()] + addition + code[header.end() :]
    return texts | {"Level__": f"---- MODULE Level__ ----\nEXTENDS Naturals\nVARIABLE {LEVEL}\n====\n"}


class Inputs:
    """The files that TLC needs for one trace module, whose sequence of events is the expression `events`.

    The module may read further JSON files. They are looked for in the working directory, and then beside `file`.

    Raises:
        CannotCheck: The events come from several files.
    """

    def __init__(self, tool: Tool, libraries: Sequence[Path], source: Source, file: Path, events: Expression) -> None:
        self.tool = tool
        self.libraries = libraries
        self._source = source
        self._folder = file.parent
        self._others: dict[Path, bool] = {}
        """Whether each further file has one value on each line, by its absolute path."""
        self._environment = _variables_in(source.walk())
        of_log = self._reads_of_log(events)
        self.has_lines = of_log[0].has_lines
        """Whether a log has one record on each line, instead of being one JSON document."""
        self._log_arguments = {canonical(each.argument) for each in of_log}
        self.texts = _edited(source, self._replacements())
        # The search extends the module, and must see all its definitions.
        self.texts[file.stem] = _LOCAL.sub(lambda found: found[1] or "     ", self.texts[file.stem])

    def write(self, log: Log, folder: Path) -> None:
        """Write the modules and the log into an empty folder. Raises CannotCheck if TLC could not read a file."""
        files = {}
        for path, has_lines in self._others.items():
            values = read_json(path, has_lines=has_lines)
            if fields := placeholder_fields(columns(values.values())):  # a current TLC reads the original
                raise CannotCheck(
                    f"{path}: TLC has only integers of 32 bits; change or remove the field {min(fields)!r}"
                )
            files[str(path)] = list(values.values()) if has_lines else values[0]
        modules = substitutes(self.tool, self.libraries, [LOG_FILE, *files], self._environment)
        write_modules(self.texts | modules, folder)
        if "Json" not in modules:
            (folder / LOG_FILE).write_bytes(log.as_json)
            return
        for number, content in enumerate([log.serialized, *map(serialized.serialize, files.values())]):
            (folder / f"{number}.value").write_bytes(content)

    def _reads_of_log(self, events: Expression) -> list[Read]:
        """Return the calls that read the log. Several are alternatives, such as the branches of one IF."""
        source, name = self._source, self._source.text(events)
        used = source.used_by(each.operator for each in events.walk())
        bodies = (source.definitions[each].body for each in sorted(used))
        reading = [body for body in bodies if reads_in(body.walk())]
        inside = [each for body in reading for each in body.walk()]
        reads = reads_in(inside)
        arguments = sorted({source.text(each.argument) for each in reads})
        are_branches = len(reading) == 1 and _reads_at_once(reading[0]) == 1
        if len(arguments) > 1 and not are_branches:
            raise CannotCheck(f"{name} depends on several files ({', '.join(arguments)}); merge them into one log")
        defined = {definition.name for each in inside for definition in each.definitions}
        if bound := {ex.spelling(free) for each in reads for free in each.argument.free_names - defined}:
            raise CannotCheck(f"the name of the log depends on {min(bound)}; let {name} read one file directly")
        return reads

    def _replacements(self) -> Iterator[tuple[Expression, str]]:
        for read in reads_in(self._source.walk()):
            is_log = canonical(read.argument) in self._log_arguments
            yield read.argument, literal(LOG_FILE) if is_log else self._located(read)
        for each in self._source.walk():
            if register_of(each, "TLCGet") == "config" and self.tool.features.missing_modules:
                yield each, _CONFIG_VALUE

    def _located(self, read: Read) -> str:
        """Return an argument that names the same file from TLC's scratch directory."""
        behind, paths = list(self._source.behind(read.argument)), {}
        for name in (*sorted(strings_in(behind)), *_variables_in(behind).values()):
            if path := next(filter(os.path.isfile, (Path(name), self._folder / name)), None):
                self._others[path.resolve()], paths[name] = read.has_lines, str(path.resolve())
        argument = self._source.quoted(read.argument.span) if read.argument.span else ""
        cases = "".join(f"IF ({argument}) = {literal(name)} THEN {literal(paths[name])} ELSE " for name in paths)
        return f"{cases}({argument})"


def _edited(source: Source, replacements: Iterable[tuple[Expression, str]]) -> dict[str, str]:
    """Return the text of each module with the replacements made. TLC's messages keep their line numbers."""
    texts = dict(source.texts)
    edits = {old.span: new for old, new in replacements if old.span}
    places = {span: source.offsets(span) for span in sorted(edits, reverse=True) if span.module in texts}
    for span, place in places.items():
        if any(o.module == span.module and p.start < place.start < p.stop for o, p in places.items()):
            continue  # it is inside another replacement
        text, new = texts[span.module], edits[span]
        padding = re.sub(r"\S", " ", text[place])
        padding = padding if "\n" in padding else padding[len(new) :]
        texts[span.module] = text[: place.start] + new + padding + text[place.stop :]
    return texts


def _variables_in(expressions: Iterable[Expression]) -> dict[str, str]:
    """Return the environment variables that these expressions may name."""
    names = (each.name for each in expressions if each.kind in (Kind.STRING, Kind.FIELD))
    return {name: os.environ[name] for name in names if name in os.environ}


def _reads_at_once(value: Expression) -> int:
    """Return the greatest number of calls that read JSON in one evaluation of an expression."""
    counts = list(map(_reads_at_once, value.children))
    return counts[0] + max(counts[1:]) if value.operator == ex.IF else len(reads_in([value])) + sum(counts)
