"""Statement coverage of the server's functions, for each simulated run.

A statement is identified by its file, its function and its text, and not by its line. Coverage that was measured on one
revision therefore still applies to the unchanged statements of another.

The server's modules get a probe before each statement when they are imported. coverage.py is not used, because its
tracer triples the time of a simulation on Python 3.11, and a search measures every run.
"""

import ast
import marshal
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from hashlib import blake2b
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import cache_from_source
from pathlib import Path
from types import CodeType, ModuleType
from typing import Final, NamedTuple

from checker.untrusted import replace_file
from tracegen.amberio.mutants.catalogue import SOURCES
from tracegen.amberio.mutants.process import mutants_here

SERVER: Final = "impl"
MEASURING: Final = f"from {__name__} import measure; measure()"
"""The line of Python with which a worker process begins to measure."""
_PROBES: Final = "__executed__"
_BLOCKS: Final = ("body", "handlers", "cases", "orelse", "finalbody")
_executed: Final[dict[int, None]] = {}


class Statement(NamedTuple):
    """A statement of a module. A compound statement, such as `if`, does not include the statements in its blocks.

    Attributes:
        function: The qualified name of the outermost function around the statement. It is "" for a statement that runs
            on import, which is not measured.
        text: The statement's syntax tree as text, which comments and formatting do not affect.
        depth: The number of blocks around the statement.
    """

    id: int
    function: str
    text: str
    depth: int
    node: ast.stmt


def is_of_server(file: str) -> bool:
    """Return whether a path in the repository is that of a module of the server, other than a test."""
    return file.startswith(f"{SERVER}/") and file.endswith(".py") and "/tests/" not in file


def statements_of(file: str, tree: ast.Module) -> list[Statement]:
    """Return a module's statements in their order, without docstrings. `file` is its path in the repository."""
    seen, found = Counter[str](), []
    for node, function, depth in _walk(tree, "", "", 0):
        text = _text(node)
        seen[key := f"{file} {function} {text}"] += 1
        digest = blake2b(f"{key} {seen[key]}".encode(), digest_size=7).digest()
        found.append(Statement(int.from_bytes(digest), function, text, depth, node))
    return found


def measure() -> None:
    """Add probes to the server's modules as this process imports them. Call this first, but after applying mutants."""
    assert SERVER not in sys.modules, "code that has been imported cannot be measured"
    sys.meta_path.insert(0, _Finder())


def take_executed() -> frozenset[int]:
    """Return the ids of the statements that this process has begun to execute since the last call."""
    executed = frozenset(_executed)
    _executed.clear()
    return executed


def _walk(parent: ast.AST, scope: str, function: str, depth: int) -> Iterator[tuple[ast.stmt, str, int]]:
    for node in (each for block in _BLOCKS for each in getattr(parent, block, ())):
        if isinstance(node, ast.stmt) and not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
            yield node, function, depth
        is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        inner_scope = f"{scope}{node.name}." if isinstance(node, ast.ClassDef) else scope
        yield from _walk(node, inner_scope, function or (scope + node.name if is_function else ""), depth + 1)


def _text(node: ast.AST) -> str:
    """Return a statement without its blocks, but with the heads of its `except` and `case` clauses."""
    head = type(node)(**{name: [] if name in _BLOCKS else value for name, value in ast.iter_fields(node)})
    clauses = (*getattr(node, "handlers", ()), *getattr(node, "cases", ()))
    return ast.dump(head, annotate_fields=False) + "".join(map(_text, clauses))


def _with_probes(file: str, source: str) -> ast.Module:
    tree = ast.parse(source)
    ids = {each.node: each.id for each in statements_of(file, tree) if each.function}

    def probed(block: Sequence[ast.stmt]) -> Iterator[ast.stmt]:
        for node in block:
            if node in ids:
                slot = ast.Subscript(ast.Name(_PROBES, ast.Load()), ast.Constant(ids[node]), ast.Store())
                yield ast.fix_missing_locations(ast.copy_location(ast.Assign([slot], ast.Constant(None)), node))
            for inner in filter(None, (getattr(node, name, None) for name in _BLOCKS)):
                inner[:] = probed(inner)
            yield node

    tree.body[:] = probed(tree.body)
    return tree


class _Loader(SourceFileLoader):
    """A loader that adds probes to the source from another loader, and caches the bytecode beside Python's own."""

    def __init__(self, original: SourceFileLoader) -> None:
        super().__init__(original.name, original.path)
        self._original = original

    def exec_module(self, module: ModuleType) -> None:
        vars(module)[_PROBES] = _executed
        super().exec_module(module)

    def get_code(self, fullname: str) -> CodeType:
        source = self._original.get_source(fullname) or ""
        optimize = int(bool(mutants_here()))  # mutants run without assertions; see `start.compiled`
        digest = blake2b(f"{self.path!a} {source}".encode() + Path(__file__).read_bytes()).digest()
        cache = Path(cache_from_source(self.path, optimization=f"probes{optimize}"))
        with suppress(OSError, EOFError):  # another worker may be writing the file
            if (cached := cache.read_bytes()).startswith(digest):
                code: CodeType = marshal.loads(cached.removeprefix(digest))
                return code
        tree = _with_probes(Path(self.path).resolve().relative_to(SOURCES).as_posix(), source)
        code = compile(tree, self.path, "exec", dont_inherit=True, optimize=optimize)
        with suppress(OSError):  # an installation may be read-only
            cache.parent.mkdir(exist_ok=True)
            replace_file(cache, digest + marshal.dumps(code))
        return code


class _Finder(MetaPathFinder):
    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if fullname.partition(".")[0] != SERVER:
            return None
        later = sys.meta_path[sys.meta_path.index(self) + 1 :]
        spec = next(filter(None, (finder.find_spec(fullname, path, target) for finder in later)), None)
        if spec and isinstance(spec.loader, SourceFileLoader):
            spec.loader = _Loader(spec.loader)
        return spec
