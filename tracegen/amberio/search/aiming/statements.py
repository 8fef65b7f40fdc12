"""The statements of the server's modules.

A statement is identified by its file, its function and its text, and not by its line. Coverage that was measured on one
revision therefore still applies to the unchanged statements of another.
"""

import ast
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import Final, NamedTuple

SERVER: Final = "impl"
POINTS_MAX: Final = 256
"""The distance between the ids of statements. The numbers that follow an id are the statement's points of coverage."""
BLOCKS: Final = ("body", "handlers", "cases", "orelse", "finalbody")


class Statement(NamedTuple):
    """A statement of a module. A compound statement, such as `if`, does not include the statements in its blocks.

    Attributes:
        function: The qualified name of the outermost function around the statement. It is "" for a statement that runs
            on import, which is not measured.
        text: The statement's syntax tree as text, which comments and formatting do not affect.
        blocks: The blocks around the statement, from the outermost. They are names of fields, such as "orelse", and
            the heads of `except` and `case` clauses.
    """

    id: int
    function: str
    text: str
    blocks: tuple[str, ...]
    node: ast.stmt


def is_of_server(file: str) -> bool:
    """Return whether a path in the repository is that of a module of the server, other than a test."""
    return file.startswith(f"{SERVER}/") and file.endswith(".py") and "/tests/" not in file


def statements_of(file: str, tree: ast.Module) -> list[Statement]:
    """Return a module's statements in their order, without docstrings. `file` is its path in the repository."""
    seen, found = Counter[str](), []
    for node, function, blocks in _walk(tree, "", "", ()):
        text = _text(node)
        seen[key := f"{file} {function} {text}"] += 1
        digest = blake2b(f"{key} {seen[key]}".encode(), digest_size=6).digest()
        found.append(Statement(int.from_bytes(digest) * POINTS_MAX, function, text, blocks, node))
    return found


def statement_of(point: int) -> int:
    """Return the id of the statement to which a point of coverage belongs (see `probes.py`)."""
    return point - point % POINTS_MAX


def names_in(statements: Iterable[Statement]) -> set[str]:
    """Return the identifiers, and the strings of a single word, that occur in statements or their clauses."""
    return {name for each in statements for name in re.findall(r"'(\w+)'", "".join((*each.blocks, each.text)))}


def _walk(
    parent: ast.AST, scope: str, function: str, outer: tuple[str, ...]
) -> Iterator[tuple[ast.stmt, str, tuple[str, ...]]]:
    for block, node in ((name, each) for name in BLOCKS for each in getattr(parent, name, ())):
        blocks = (*outer, block if isinstance(node, ast.stmt) else _text(node))
        if isinstance(node, ast.stmt) and not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
            yield node, function, blocks
        is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        inner_scope = f"{scope}{node.name}." if isinstance(node, ast.ClassDef) else scope
        yield from _walk(node, inner_scope, function or (scope + node.name if is_function else ""), blocks)


def _text(node: ast.AST) -> str:
    """Return a statement or a clause without its blocks."""
    head = type(node)(**{name: [] if name in BLOCKS else value for name, value in ast.iter_fields(node)})
    return ast.dump(head, annotate_fields=False)
