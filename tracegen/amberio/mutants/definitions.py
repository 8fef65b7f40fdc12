"""Finds a text in the server's source by the qualified name of the definition that contains it.

A qualified name is that of a function, a class, a method (`Scrubber.check`) or a constant of a module. It does not
include the module, so a mutant still applies after its function has moved to another file.
"""

import ast
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from itertools import accumulate
from pathlib import Path
from typing import Final

from tracegen.core.errors import HarnessError

PACKAGES: Final = ("impl", "tracegen/backends/sim", "tracegen/amberio/cluster/sim")
"""The directories in which a mutant's definitions are looked up.

They hold the code of a simulated node: the server, and the simulator's event loop, disks and network.
"""
_DEFINED_NAME: Final = re.compile(r"\n(?:async def |def |class )?(\w+)")


def locate(root: Path, within: str, text: str) -> tuple[str, int]:
    """Return the file, relative to `root`, and the character offset at which a definition contains a text.

    Several modules may define the name `within`, provided that the text occurs only once in all those definitions.

    Raises:
        HarnessError: Nothing has this name, or the text does not occur exactly once.
    """
    sources, files = read_sources(root), _files_by_name(root).get(within.partition(".")[0], ())
    places = [
        (file, found.start())
        for file in files
        if text in sources[file]
        for span in definitions(sources[file]).get(within, ())
        for found in re.compile(re.escape(text)).finditer(sources[file], span.start, span.stop)
    ]
    if len(places) == 1:
        return places[0]
    defining = [file for file in files if within in definitions(sources[file])]
    if not defining:
        raise HarnessError(f"the server defines no {within!r}; use a name without its module, such as 'Class.method'")
    raise HarnessError(
        f"{within} in {' and '.join(defining)} has this text {len(places)} times, not once; "
        f"a change must name its place exactly:\n{text}"
    )


@cache
def read_sources(root: Path) -> Mapping[str, str]:
    """Return the text of each module in PACKAGES, except tests, by its path relative to `root`."""
    files = sorted(file.relative_to(root) for package in PACKAGES for file in (root / package).rglob("*.py"))
    return {str(file): (root / file).read_text(encoding="utf-8") for file in files if "tests" not in file.parts}


@cache
def definitions(source: str) -> Mapping[str, Sequence[range]]:
    """Return the character offsets of a module's definitions, in whole lines, by qualified name.

    A name can have several definitions, for example the getter and the setter of a property.
    """
    starts = [0, *accumulate(len(line) + 1 for line in source.split("\n"))]
    spans = defaultdict(list)
    for name, node in _named(ast.parse(source).body):
        first = min(each.lineno for each in (node, *getattr(node, "decorator_list", ())))
        spans[name].append(range(starts[first - 1], starts[node.end_lineno or first]))
    return dict(spans)


def _named(body: Sequence[ast.stmt], prefix: str = "") -> Iterator[tuple[str, ast.stmt]]:
    for node in body:
        match node:
            case ast.ClassDef(name=name):
                yield prefix + name, node
                yield from _named(node.body, f"{prefix}{name}.")
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                yield prefix + name, node
            case ast.AnnAssign(target=ast.Name(id=name)) | ast.Assign(targets=[ast.Name(id=name)]) if not prefix:
                yield name, node


@cache
def _files_by_name(root: Path) -> Mapping[str, Sequence[str]]:
    """Return the files that may define each top-level name, according to a regular expression.

    Parsing all files instead would take seconds in every mutated process.
    """
    files = defaultdict(list)
    for file, source in read_sources(root).items():
        for name in set(_DEFINED_NAME.findall(f"\n{source}")):
            files[name].append(file)
    return files
