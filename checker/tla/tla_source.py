"""The source of a spec as SANY reads it: its variables and constants, and the text and level of each definition.

TLC can evaluate the i-th conjunct of a definition by name (`Op(x)!i`, section 17 of "TLA+2: A Preliminary Guide"), but
cannot report its text. The checker also builds new formulas from pieces of the spec, so it works on text: here for
flat lists `/\\ a /\\ b`, calls and comparisons, and in checker/tla/tla_formula.py for other formulas.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import msgspec

from checker.tla import sany
from checker.tla.libraries import dependencies, module_texts, without_comments
from checker.tla.sany import Level

COMPARISONS: Final = ("\\subseteq", "\\notin", "\\in", "/=", ">=", "<=", "=<", "=", "#", ">", "<")
_CONNECTIVES: Final = ("\\/", "/\\", "<=>", "=>", "~>", "~", "\\A", "\\E", "IF", "CASE", "LET", "==")
_TOKEN = re.compile(
    r'"(?:[^"\\]|\\.)*"'
    r"|<<|>>|<=>|=>|~>|-\+->|==|\|->|->|:>|@@|\\/|/\\|\\[A-Za-z]+|/=|>=|<=|=<|\.\.|[A-Za-z_][A-Za-z0-9_]*|[^\s]"
)
_BACKSLASH_WORDS: Final = """A AA E EE X approx asymp bigcirc bullet cap cdot circ cong cup div doteq equiv exists
forall geq gg in intersect land leq ll lnot lor neg notin o odot ominus oplus oslash otimes prec preceq propto sim simeq
sqcap sqcup sqsubset sqsubseteq sqsupset sqsupseteq star subset subseteq succ succeq supset supseteq times union uplus
wr"""
_BACKSLASH: Final = rf"/\\|\\/|\\(?:{'|'.join(sorted(_BACKSLASH_WORDS.split(), key=len, reverse=True))})"
"""The pattern for TLA+ operators with a backslash. They are listed because a name may directly follow a backslash."""
NAME: Final = re.compile(rf'"(?:[^"\\]|\\.)*"|{_BACKSLASH}|\.\.|[.!]\w+|\w+\s*\|->|(?:\]|>>)_|(\w+)')
"""The pattern that finds identifiers in TLA+ text, and captures each in group 1.

Strings, operators, record fields and members of instances match too, but leave the group empty.
"""
_QUALIFIED_NAME: Final = re.compile(NAME.pattern.replace(r"(\w+)", r"(\w+(?:!\w+)*)"))
_PRIMED = re.compile(r"[\w\])]'|\bUNCHANGED\b")
_FIELD = re.compile(r"[\[,]\s*(\w+)\s*(?::(?![>:=])|\n\s*\|->)")
_CALL = re.compile(r"^([A-Za-z_][\w!]*)\((.*)\)$", re.DOTALL)
_QUANTIFIED = re.compile(r"^\\A\s+(\w+)\s+\\in\s+([^:]+?)\s*:\s*(.*)$", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Definition:
    """The source text of a TLA+ definition, `name(parameters) == body`.

    Attributes:
        conjuncts: The text of each conjunct, if the body is a bulleted conjunction. Otherwise empty.
        is_action: Whether the body itself has a prime or UNCHANGED.
        lines: The lines of the module, counted from 0, that each conjunct occupies.
        words: All names in the body.
    """

    name: str
    parameters: tuple[str, ...]
    conjuncts: tuple[str, ...]
    is_action: bool
    module: str
    lines: tuple[range, ...]
    words: frozenset[str]
    body: str


@dataclass(frozen=True, slots=True)
class Source:
    """The parsed definitions, variables and constants that are visible in a TLA+ module, except the standard ones.

    The body of each entry in `definitions` can be copied into a module that extends this one, and means the same there.
    For example, the member `Next` of `I == INSTANCE M WITH ...` is the definition `I!Next`, with the substitutions
    applied.

    A definition that cannot be copied has only an entry in `levels`. That applies to a body that uses a LOCAL of
    another module, to functions, to infix operators, and to the members of instances with parameters.

    `texts` has the source of the module and of all modules that it needs, by name.
    """

    definitions: Mapping[str, Definition]
    variables: tuple[str, ...]
    constants: tuple[str, ...]
    levels: Mapping[str, Level]
    texts: Mapping[str, str]

    def used_by(self, names: Iterable[str]) -> frozenset[str]:
        """Return those of `names` that are definitions, and all definitions that they mention at any depth."""
        used: set[str] = set()
        waiting = self.definitions.keys() & names
        while waiting:
            name = waiting.pop()
            used.add(name)
            waiting |= (self.definitions.keys() & self.definitions[name].words) - used
        return frozenset(used)

    def level_of_names(self, text: str) -> Level:
        """Return the highest TLA+ level (constant, state, action or temporal) of the names that a formula mentions."""
        levels = [Level.CONSTANT]
        for name in _mentioned(text):
            while name and name not in self.levels:  # a subexpression, or an instance with parameters
                name = name.rpartition("!")[0]
            levels.append(self.levels.get(name, Level.CONSTANT))
        return max(levels)

    def is_action(self, text: str) -> bool:
        """Return whether a TLA+ formula refers to the next state, directly or through definitions."""
        return has_prime(text) or self.level_of_names(text) >= Level.ACTION


def read(parser: sany.Parser, search_path: Iterable[Path], module: str) -> Source:
    """Find a TLA+ module in the folders and jars of `search_path`, and return its parsed definitions.

    Raises sany.SpecError if the spec is not valid, and CannotCheck if a library cannot be read or SANY cannot be run.
    """
    return parse(parser, module_texts(search_path), module)


def parse(parser: sany.Parser, texts: Mapping[str, str], module: str, hidden: Iterable[str] = ()) -> Source:
    """Parse the TLA+ module named `module`, and return the definitions, variables and constants visible in it.

    Args:
        texts: The source of each available module, by name.
        hidden: The names of modules whose declarations and definitions are left out of the result.

    Raises:
        sany.SpecError: The spec is not valid.
        CannotCheck: SANY cannot be run.
    """
    needed = dependencies({**parser.library_texts(), **texts}, module)
    needed = {name: re.sub(r"\r\n?", "\n", text).expandtabs(8) for name, text in needed.items()}
    modules = parser.parse(needed, module)
    return _Reader(modules, {name: needed[name] for name in needed.keys() & modules.keys() - set(hidden)}).source(
        module
    )


def can_rename(formula: str, names: Iterable[str]) -> bool:
    """Return whether `renamed` can replace these names in a formula without also renaming a record field."""
    return set(_FIELD.findall(formula)).isdisjoint(names)


def renamed(formula: str, names: Mapping[str, str]) -> str:
    """Return a TLA+ formula with each identifier in `names` replaced by its value, keeping bulleted lists aligned."""
    lines: list[str] = []
    bullets: list[tuple[int, int]] = []  # the old column of each open list, and how far it has moved
    for line in formula.split("\n"):
        indent = len(line) - len(line.lstrip())
        bullets = [each for each in bullets if each[0] <= indent or not line.strip()]
        new, column = " " * (bullets[-1][1] if bullets else 0), 0
        for piece in re.split(r"(?=/\\|\\/)", line):
            if piece.startswith(("/\\", "\\/")):
                bullets.append((column, len(new) - column))
            text = NAME.sub(lambda word: names.get(word[1], word[0]), piece)
            new, column = new + text.ljust(len(piece)), column + len(piece)
        lines.append(new)
    return "\n".join(lines)


class _Reader:
    """A builder of a `Source` from SANY's parse results and the text of the modules."""

    def __init__(self, modules: Mapping[str, sany.Module], texts: Mapping[str, str]) -> None:
        self._modules = modules
        self._texts = texts
        self._lines = {name: text.split("\n") for name, text in texts.items()}
        every = (each for module in modules.values() for each in module.operators.values())
        self._local = {(each.name, each.body) for each in every if self._is_local(each)}
        self._instances = {_end(each.span): each for module in modules.values() for each in module.instances}

    def source(self, root: str) -> Source:
        module = self._modules[root]
        operators = sorted(module.operators.values(), key=lambda each: each.span)
        portable = (each for each in operators if self._is_portable(each, module))
        levels = dict.fromkeys(module.variables, Level.STATE) | {each.name: each.level for each in operators}
        for each in operators:
            instance = each.name.partition("!")[0]
            levels[instance] = max(levels.get(instance, each.level), each.level)
        return Source(
            {each.name: definition for each in portable if (definition := self._definition(each))},
            self._in_order(module.variables),
            self._in_order(module.constants),
            levels,
            self._texts,
        )

    def _is_local(self, operator: sany.Operator) -> bool:
        span = operator.span
        first_line = msgspec.structs.replace(span, last_line=span.line, last_column=span.column + len("LOCAL"))
        return self._text(first_line).split() == ["LOCAL"]

    def _is_portable(self, operator: sany.Operator, root: sany.Module) -> bool:
        """Return whether each name in an operator's body means the same in the root module, or can be qualified to."""
        is_instantiated = _end(operator.span) in self._instances
        for name, body in operator.uses:
            is_same = root.operators[name].body == body if name in root.operators else body.module not in self._texts
            is_member = is_instantiated and body.module in self._texts and (name, body) not in self._local
            if not (is_same or (is_member and re.fullmatch(r"[\w!]+", name))):
                return False
        return True

    def _in_order(self, declared: Mapping[str, sany.Span]) -> tuple[str, ...]:
        """Return the declared names in source order, those of the root module first, omitting hidden modules."""
        rank = {name: -number for number, name in enumerate(self._modules)}
        own = [name for name, span in declared.items() if span.module in self._texts]
        return tuple(sorted(own, key=lambda name: (rank[declared[name].module], declared[name])))

    def _definition(self, operator: sany.Operator) -> Definition | None:
        if instance := self._instances.get(_end(operator.span)):
            return self._instantiated(operator, instance)
        span = operator.body
        is_function = span == operator.span
        if span.module not in self._texts or not re.fullmatch(r"\w+", operator.name) or is_function:
            return None
        body = self._text(span)
        conjuncts = _conjuncts(body)
        return Definition(
            operator.name,
            operator.parameters,
            tuple(conjunct for conjunct, _ in conjuncts),
            has_prime(body),
            span.module,
            tuple(range(span.line - 1 + lines.start, span.line - 1 + lines.stop) for _, lines in conjuncts),
            _words(body),
            body,
        )

    def _instantiated(self, operator: sany.Operator, instance: sany.Instance) -> Definition | None:
        members = self._modules[instance.module].operators if instance.module in self._texts else {}
        member = members.get(operator.name.removeprefix(f"{instance.name}!"))
        if member is None or member.parameters != operator.parameters or not (original := self._definition(member)):
            return None
        names = {}
        for name, span in instance.substitutions.items():
            if re.search(r"\n\s*(/\\|\\/)", self._text(span)):  # on one line, a list may mean something else
                return None
            text = " ".join(self._text(span).split())
            names[name] = text if text.isidentifier() else f"({text})"
        if instance.name:
            own = {name.partition("!")[0] for name, each in members.items() if each.span.module in self._texts}
            names |= {name: f"{instance.name}!{name}" for name in own}
            original = replace(original, name=operator.name, conjuncts=(), lines=())
        body = renamed(original.body, names)
        return replace(original, body=body, words=_words(body)) if can_rename(original.body, names) else None

    def _text(self, span: sany.Span) -> str:
        """Return the source text of a span without comments, padded so that it keeps its original columns."""
        lines = self._lines.get(span.module, [])[span.line - 1 : span.last_line]
        if not lines:
            return ""
        lines[-1] = _columns(lines[-1], 0, span.last_column)
        lines[0] = " " * (span.column - 1) + _columns(lines[0], span.column - 1, 2 * len(lines[0]))
        return without_comments("\n".join(lines))


def _end(span: sany.Span) -> tuple[str, int, int]:
    return span.module, span.last_line, span.last_column


def _columns(line: str, start: int, end: int) -> str:
    """Return `line[start:end]`, counting in UTF-16 code units as SANY's columns do."""
    return line.encode("utf-16-le")[2 * start : 2 * end].decode("utf-16-le", "replace")


def _mentioned(text: str) -> list[str]:
    return _QUALIFIED_NAME.findall(re.sub(r"\([^()]*\)(?=!)", "", text))


def _words(body: str) -> frozenset[str]:
    return frozenset([*re.findall(r"\w+", body), *filter(None, _mentioned(body))])


def _conjuncts(body: str) -> list[tuple[str, range]]:
    """Return each conjunct of a bulleted conjunction with its lines in `body`, or an empty list for another formula."""
    if not body.lstrip().startswith("/\\"):
        return []
    lines = [(number, line) for number, line in enumerate(body.splitlines()) if line.strip()]
    column = len(lines[0][1]) - len(lines[0][1].lstrip())
    found: list[tuple[str, range]] = []
    for number, line in lines:
        indent = len(line) - len(line.lstrip())
        if indent == column and line.lstrip().startswith("/\\"):
            found.append((line.strip()[2:].strip(), range(number, number + 1)))
        elif indent > column:
            text, before = found[-1]
            found[-1] = f"{text} {line.strip()}", range(before.start, number + 1)
        else:
            return []
    return found


def has_prime(text: str) -> bool:
    """Return whether TLA+ text contains a prime or UNCHANGED. Definitions are not expanded."""
    return _PRIMED.search(text) is not None


def call(text: str) -> tuple[str, list[str]] | None:
    """Split a TLA+ operator call such as `Op(a, b)` into its name and arguments. Returns None for any other text."""
    match = _CALL.match(text.strip())
    if match is None:
        return None
    arguments = [""]
    depth = 0
    for token in _spaced(match[2]):
        depth += (token in ("(", "[", "{", "<<")) - (token in (")", "]", "}", ">>"))
        if depth < 0:
            return None  # the first bracket closes before the end
        if token == "," and depth == 0:
            arguments.append("")
        else:
            arguments[-1] += token
    return match[1], [argument.strip() for argument in arguments]


def comparison(text: str) -> tuple[str, str, str] | None:
    """Split a single TLA+ comparison such as `a <= b` into (left, operator, right). Returns None for any other text."""
    depth, position = 0, 0
    found: tuple[int, str] | None = None
    for token in _spaced(text):
        stripped = token.strip()
        depth += (stripped in ("(", "[", "{", "<<")) - (stripped in (")", "]", "}", ">>"))
        if depth == 0 and stripped in _CONNECTIVES:
            return None
        if depth == 0 and stripped in COMPARISONS:
            if found is not None:
                return None
            found = position + token.index(stripped), stripped
        position += len(token)
    if found is None:
        return None
    at, operator = found
    return text[:at].strip(), operator, text[at + len(operator) :].strip()


def for_all(text: str) -> tuple[str, str, str] | None:
    r"""Split `\A x \in S : body` into (variable, set, body). Returns None for any other text."""
    match = _QUANTIFIED.match(text.strip())
    return (match[1], match[2], match[3]) if match else None


def tokens(text: str) -> Iterator[tuple[int, str]]:
    """Return an iterator over (character offset, token) for the tokens of TLA+ text."""
    return ((match.start(), match.group()) for match in _TOKEN.finditer(text))


def _spaced(text: str) -> Iterator[str]:
    """Yield the tokens of TLA+ text and the whitespace between them, which together make up the whole text."""
    position = 0
    for match in _TOKEN.finditer(text):
        if match.start() > position:
            yield text[position : match.start()]
        yield match.group()
        position = match.end()
    if position < len(text):
        yield text[position:]
