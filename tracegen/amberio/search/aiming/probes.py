"""The coverage of the server's functions, for each simulated run.

A run covers *points*. A statement has a point for being executed, one for each outcome of each of its conditions, and
one for each comparison such as `a < b` whose sides are equal. Each of these has further points for happening often, as
in AFL. For example, if a change drops `b` from `if a and b`, the runs in which `b` was false are the ones to repeat.

The server's modules get probes when they are imported. coverage.py is not used, because it does not measure conditions,
and its tracer triples the time of a simulation on Python 3.11.
"""

import ast
import marshal
import operator
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from hashlib import blake2b
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import cache_from_source
from itertools import cycle
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any, Final, TypeVar

from checker.support.untrusted import replace_file
from tracegen.amberio.mutants.catalogue import SOURCES
from tracegen.amberio.mutants.process import mutants_here
from tracegen.amberio.search.aiming import statements
from tracegen.amberio.search.aiming.statements import BLOCKS, POINTS_MAX, SERVER, statements_of

MEASURING: Final = f"from {__name__} import measure; measure()"
"""The line of Python with which a worker process begins to measure."""
TIMES: Final = (1, 4, 20)
"""The numbers of hits at which a probe covers its first, second and third point."""
_ORDERS: Final = {"Lt": operator.lt, "LtE": operator.le, "Gt": operator.gt, "GtE": operator.ge}
_OWN_SOURCE: Final = Path(__file__).read_bytes() + Path(statements.__file__).read_bytes()

Value = TypeVar("Value")


class Probes:
    """The counters of one module's probes, which its code calls. The argument has the first point of each probe."""

    def __init__(self, points: Sequence[int]) -> None:
        self._points = points
        self._hits: dict[int, int] = {}
        self._is_full = [False] * len(points)

    def install(self, namespace: dict[str, Any]) -> None:
        """Add the global names that the module's probes use, and let `take_covered` include them."""
        namespace.update(__probes__=self, __is_full__=self._is_full)
        _installed.append(self)

    def hit(self, probe: int) -> bool:
        """Count a hit, and return True. Probes save this call once they have covered all their points."""
        hits = self._hits[probe] = self._hits.get(probe, 0) + 1
        self._is_full[probe] = hits >= TIMES[-1]
        return True

    def tested(self, value: Value, if_true: int, if_false: int) -> Value:
        if not self._is_full[probe := if_true if value else if_false]:
            self.hit(probe)
        return value

    def compared(self, left: Any, right: Any, order: str, if_equal: int) -> object:
        if not self._is_full[if_equal] and left == right:
            self.hit(if_equal)
        return _ORDERS[order](left, right)

    def take_covered(self) -> list[int]:
        counts, self._hits = list(self._hits.items()), {}
        self._is_full[:] = [False] * len(self._points)
        return [self._points[probe] + at for at, least in enumerate(TIMES) for probe, hits in counts if hits >= least]


_installed: Final[list[Probes]] = []


def measure() -> None:
    """Add probes to the server's modules as this process imports them. Call this first, but after applying mutants."""
    assert SERVER not in sys.modules, "code that has been imported cannot be measured"
    sys.meta_path.insert(0, _Finder())


def take_covered() -> frozenset[int]:
    """Return the points that this process has covered since the last call.

    The point that stands for beginning to execute a statement is the statement's id.
    """
    return frozenset(point for each in _installed for point in each.take_covered())


def with_probes(file: str, source: str) -> tuple[ast.Module, list[int]]:
    """Return the syntax tree of a module with probes in its functions, and the argument of its `Probes`.

    `file` is the module's path in the repository.
    """
    tree, points = ast.parse(source), list[int]()
    ids = {each.node: each.id for each in statements_of(file, tree) if each.function}

    def probed(block: Sequence[ast.stmt]) -> Iterator[ast.stmt]:
        for node in block:
            if node in ids:
                prober = _Prober(ids[node], points)
                yield ast.copy_location(ast.Expr(prober.probe()), node)
                prober.generic_visit(node)
            for inner in filter(None, (getattr(node, name, None) for name in BLOCKS)):
                inner[:] = probed(inner)
            yield node

    tree.body[:] = probed(tree.body)
    return ast.fix_missing_locations(tree), points


class _Prober(ast.NodeTransformer):
    """Adds probes to the conditions of one statement, and appends their points to those of the module.

    The server's comparisons must return `bool`, unlike those of NumPy.
    """

    def __init__(self, statement: int, points: list[int]) -> None:
        self._own_points = cycle(range(statement, statement + POINTS_MAX - len(TIMES), len(TIMES)))
        self._points = points
        self._conditions: set[ast.AST] = set()
        self._operands: set[ast.AST] = set()  # such as `a` in `x = a or b`, whose value must be kept

    def probe(self) -> ast.expr:
        """Return an expression that hits a new probe, and whose value is True."""
        is_full = ast.Subscript(ast.Name("__is_full__", ast.Load()), number := self._new_probe(), ast.Load())
        return ast.BoolOp(ast.Or(), [is_full, _call("hit", number)])

    def generic_visit(self, node: ast.AST) -> ast.AST:
        match node:
            case ast.If(test) | ast.While(test) | ast.IfExp(test) | ast.UnaryOp(ast.Not(), test):
                self._conditions.add(test)
            case ast.comprehension(ifs=tests):
                self._conditions.update(tests)
            case ast.BoolOp(_, operands) if node in self._conditions:
                self._conditions.update(operands)
            case ast.BoolOp(_, operands):
                self._operands.update(operands[:-1])
        return super().generic_visit(node)

    def visit(self, node: ast.AST) -> ast.AST:
        if isinstance(node, ast.stmt):
            return node
        match self.generic_visit(node):
            case ast.Compare(left, [order], [right]) if (name := type(order).__name__) in _ORDERS:
                probed = self._with_outcomes(_call("compared", left, right, ast.Constant(name), self._new_probe()))
            case ast.BoolOp() | ast.UnaryOp() | ast.Constant():
                return node
            case ast.expr() as value if isinstance(value, ast.Compare) or value in self._conditions:
                probed = self._with_outcomes(value)
            case ast.expr() as value if value in self._operands:
                probed = _call("tested", value, self._new_probe(), self._new_probe())
            case _:
                return node
        return ast.copy_location(probed, node)

    def _with_outcomes(self, condition: ast.expr) -> ast.expr:
        return ast.IfExp(condition, self.probe(), ast.UnaryOp(ast.Not(), self.probe()))

    def _new_probe(self) -> ast.expr:
        self._points.append(next(self._own_points))
        return ast.Constant(len(self._points) - 1)


def _call(method: str, *arguments: ast.expr) -> ast.expr:
    return ast.Call(ast.Attribute(ast.Name("__probes__", ast.Load()), method, ast.Load()), list(arguments), [])


class _Loader(SourceFileLoader):
    """A loader that adds probes to the source from another loader, and caches the bytecode beside Python's own."""

    def __init__(self, original: SourceFileLoader) -> None:
        super().__init__(original.name, original.path)
        self._original = original

    def exec_module(self, module: ModuleType) -> None:
        code, points = self._compiled()
        Probes(points).install(vars(module))
        exec(code, vars(module))

    def _compiled(self) -> tuple[CodeType, list[int]]:
        source = self._original.get_source(self.name) or ""
        optimize = int(bool(mutants_here()))  # mutants run without assertions; see `start.compiled`
        digest = blake2b(f"{self.path!a} {source}".encode() + _OWN_SOURCE).digest()
        cache = Path(cache_from_source(self.path, optimization=f"probes{optimize}"))
        with suppress(OSError, EOFError):  # another worker may be writing the file
            if (cached := cache.read_bytes()).startswith(digest):
                code, points = marshal.loads(cached.removeprefix(digest))
                return code, points
        tree, points = with_probes(Path(self.path).resolve().relative_to(SOURCES).as_posix(), source)
        code = compile(tree, self.path, "exec", dont_inherit=True, optimize=optimize)
        with suppress(OSError):  # an installation may be read-only
            cache.parent.mkdir(exist_ok=True)
            replace_file(cache, digest + marshal.dumps((code, points)))
        return code, points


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
