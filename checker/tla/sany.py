"""Runs SANY, the parser of the TLA+ tools, to find what the modules of a spec declare, define and instantiate.

SANY exports its semantic tree as XML (sany.xsd in the jar). Only the top level of each module is kept, with the
location of each expression, so that its text can be taken from the source. Java takes a second to start, so the result
is cached by the digest of the jar and the modules.
"""

import enum
import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final
from xml.etree.ElementTree import Element

import msgspec
import xxhash
from defusedxml import ElementTree

from checker.errors import CannotCheck
from checker.tla.java_locale import java_environment
from checker.tla.libraries import write_modules
from checker.tla.user_cache import user_cache

TIMEOUT_S: Final = 300.0
_CACHE_FORMAT: Final = 2  # raise it when `Module` changes
_CONSTANT, _VARIABLE = "2", "3"  # kinds of OpDeclNode
_OPERATORS: Final = "UserDefinedOpKindRef"
_NOISE: Final = re.compile(r"Parsing file|Semantic processing|Linting of|\*{6} SANY|\s*at [\w.$/]+\(|\s*$")


class Level(enum.IntEnum):
    """The level of a TLA+ expression: whether it depends on constants only, a state, a step or a whole behaviour.

    See "Specifying Systems", 17.2.
    """

    CONSTANT = 0
    STATE = 1
    ACTION = 2
    TEMPORAL = 3


class Span(msgspec.Struct, frozen=True, order=True):
    """A range of source text in a TLA+ module, including both ends. Lines and columns count from 1."""

    module: str
    line: int
    column: int
    last_line: int
    last_column: int


class Operator(msgspec.Struct, frozen=True):
    """The definition of a TLA+ operator, as the parser SANY reports it.

    `span` locates the whole definition, and `body` its right-hand side. `uses` has the name and the body's location of
    each operator that the definition mentions, except those from its own LETs. A member of a named instance is called
    `Instance!Name`, and has the span of the INSTANCE statement.
    """

    name: str
    parameters: tuple[str, ...]
    level: Level
    span: Span
    body: Span
    uses: frozenset[tuple[str, Span]]


class Instance(msgspec.Struct, frozen=True):
    """A TLA+ INSTANCE statement. `name` is "" if the instance is unnamed.

    `substitutions` maps each name after WITH to the location of the expression that replaces it.
    """

    name: str
    module: str
    span: Span
    substitutions: dict[str, Span]


class Module(msgspec.Struct, frozen=True):
    """The declarations and definitions that are visible in a TLA+ module, including those that it gets by EXTENDS."""

    variables: dict[str, Span]
    constants: dict[str, Span]
    operators: dict[str, Operator]
    instances: tuple[Instance, ...]


class SpecError(CannotCheck):
    """A syntax or semantic error in a TLA+ spec. The message comes from the parser, SANY."""


@dataclass(frozen=True, slots=True)
class Parser:
    """A wrapper for SANY, the TLA+ parser, from one tla2tools.jar.

    Attributes:
        java: The Java command, including the class path.
        library_texts: A function that returns the source of the modules that end every search path, by name.
        explained: A function that adds advice to an error message.
    """

    java: tuple[str, ...]
    jar_digest: str
    library_texts: Callable[[], Mapping[str, str]]
    explained: Callable[[str], str]

    def parse(self, texts: Mapping[str, str], root: str) -> dict[str, Module]:
        """Parse the TLA+ module `root`, and return it and all modules that it needs, by name.

        Each module comes after those that it imports. The result is cached on disk.

        Args:
            texts: The source of each needed module by name, without tabs. The standard modules need not be included.

        Raises:
            SpecError: The spec is not valid TLA+.
            CannotCheck: Java could not be run.
        """
        key = xxhash.xxh3_128_hexdigest(msgspec.json.encode([self.jar_digest, root, sorted(texts.items())]))
        cached = user_cache() / f"sany-{_CACHE_FORMAT}" / f"{key}.json"
        with suppress(OSError, msgspec.DecodeError):
            return msgspec.json.decode(cached.read_bytes(), type=dict[str, Module])
        modules = _modules(self._export(texts, root))
        with suppress(OSError):  # without a cache, it is only slower
            cached.parent.mkdir(parents=True, exist_ok=True)
            with tempfile.NamedTemporaryFile(dir=cached.parent, delete=False) as file:
                file.write(msgspec.json.encode(modules))
            Path(file.name).replace(cached)
        return modules

    def run(self, folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a Java class of tla2tools.jar in the scratch directory `folder`, and return its exit code and output.

        `arguments` begins with the name of the class. Raises CannotCheck if Java does not start, or times out.
        """
        command = [self.java[0], f"-Djava.io.tmpdir={tempfile.mkdtemp(dir=folder)}", *self.java[1:], *arguments]
        try:
            return subprocess.run(
                command,
                cwd=folder,
                env=java_environment(),
                capture_output=True,
                encoding="utf-8",
                errors="replace",
                timeout=TIMEOUT_S,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise CannotCheck(f"{arguments[0]} cannot be run with {self.java[0]}: {error}") from error

    def _export(self, texts: Mapping[str, str], root: str) -> Element:
        with tempfile.TemporaryDirectory(prefix="sany-") as scratch:
            folder = write_modules(texts, Path(scratch))
            ended = self.run(folder, "tla2sany.xml.XMLExporter", "-o", "-I", ".", f"{root}.tla")
            # Old releases may export a spec in spite of errors, and do not say where a syntax error is.
            if ended.returncode == 0 and "*** Errors" not in ended.stderr:
                return ElementTree.fromstring(re.sub(r"(?s)<pre-comments>.*?</pre-comments>", "", ended.stdout))
            output = self.run(folder, "tla2sany.SANY", f"{root}.tla").stdout
            if not re.search(r"\*\*\* ?(Errors|Abort|Parse Error)|Lexical error", output):
                output = ended.stderr or f"it ended with exit code {ended.returncode}"
            lines = [line for line in output.splitlines() if not _NOISE.match(line) and scratch not in line]
            raise SpecError(self.explained("\n".join([f"SANY cannot read {root}:", *lines])))


def _modules(tree: Element) -> dict[str, Module]:
    nodes = {_text(entry, "UID"): entry[1] for entry in tree.iterfind("context/entry")}

    def referred(parent: Element, path: str) -> Iterator[Element]:
        return (nodes[_text(reference, "UID")] for reference in parent.iterfind(path))

    def declared(module: Element, kind: str) -> dict[str, Span]:
        return {_name(each): _span(each) for each in referred(module, "OpDeclNodeRef") if _text(each, "kind") == kind}

    top_level = {each for module in referred(tree, "ModuleNodeRef") for each in referred(module, _OPERATORS)}

    def uses(node: Element) -> Iterator[tuple[str, Span]]:
        waiting, seen = [node], {node}
        while waiting:
            for used in set(referred(waiting.pop(), f".//{_OPERATORS}")) - seen:
                seen.add(used)
                if used in top_level:
                    yield _name(used), _body(used)
                else:
                    waiting.append(used)

    @cache
    def operator(node: Element) -> Operator:
        parameters = tuple(map(_parameter, referred(node, "params/leibnizparam/FormalParamNodeRef")))
        level = Level(int(node.findtext("level") or 0))
        return Operator(_name(node), parameters, level, _span(node), _body(node), frozenset(uses(node)))

    def instance(node: Element) -> Instance:
        given = {_name(next(referred(each, "OpDeclNodeRef"))): _span(each[1]) for each in node.iterfind("substs/*")}
        explicit = {name: span for name, span in given.items() if span != _span(node)}
        return Instance(_name(node), _text(node, "module"), _span(node), explicit)

    return {
        _name(module): Module(
            declared(module, _VARIABLE),
            declared(module, _CONSTANT),
            {_name(each): operator(each) for each in referred(module, _OPERATORS)},
            tuple(map(instance, module.iterfind("InstanceNode"))),
        )
        for module in referred(tree, "ModuleNodeRef")
    }


def _parameter(node: Element) -> str:
    arity = int(_text(node, "arity"))
    return _name(node) + (f"({', '.join('_' * arity)})" if arity else "")


def _body(operator: Element) -> Span:
    return _span(operator.findall("body/*")[0])


def _span(node: Element) -> Span:
    paths = ("line/begin", "column/begin", "line/end", "column/end")
    return Span(_text(node, "location/filename"), *(int(_text(node, f"location/{path}") or 0) for path in paths))


def _name(node: Element) -> str:
    return _text(node, "uniquename")


def _text(node: Element, path: str) -> str:
    return (node.findtext(path) or "").strip()
