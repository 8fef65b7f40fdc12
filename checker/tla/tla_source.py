"""Reads a little TLA+ source: modules that extend each other, their definitions, and flat lists of conjuncts.

TLC can evaluate the i-th conjunct of a definition by name (`Op(x)!i`, section 17 of "TLA+2: A Preliminary Guide"), but
cannot report its text. A definition must begin a line to be found. Formulas other than flat lists `/\\ a /\\ b` are
left to checker/tla/tla_formula.py. TLC stops if a variable or a constant is missed here; if Init or Next is, the
verdict says that it was not checked.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path
from typing import Final

from checker.tla.libraries import module_texts

COMPARISONS: Final = ("\\subseteq", "\\notin", "\\in", "/=", ">=", "<=", "=<", "=", "#", ">", "<")
_CONNECTIVES: Final = ("\\/", "/\\", "<=>", "=>", "~>", "~", "\\A", "\\E", "IF", "CASE", "LET", "==")
_TOKEN = re.compile(
    r'"(?:[^"\\]|\\.)*"'
    r"|<<|>>|<=>|=>|~>|-\+->|==|\|->|->|:>|@@|\\/|/\\|\\[A-Za-z]+|/=|>=|<=|=<|\.\.|[A-Za-z_][A-Za-z0-9_]*|[^\s]"
)
_HEAD: Final = r"(\w+)\s*(?:\(((?:[^()=]|\([_, ]*\))*)\))?\s*==(?!=)"
_DEFINITION = re.compile(rf"[ \t]*{_HEAD}[ ]?")
_SECTION = re.compile(
    rf"^[ \t]*(?:{_HEAD}|\w+ ?\[[^=\n]*\]\s*==|\w+ *(?:\\[a-z]+ |[^\w\s(),]+) *\w+ *==(?!=)|-{{4,}}|={{4,}}"
    r"|(?:VARIABLES?|CONSTANTS?|ASSUME|ASSUMPTION|AXIOM|THEOREM|LEMMA|COROLLARY|PROPOSITION|USE|HIDE|LOCAL|INSTANCE"
    r"|RECURSIVE)\b)",
    re.MULTILINE,
)
_NAMES: Final = r"\s+(\w+(?:\([_, ]*\))?(?:\s*,\s*\w+(?:\([_, ]*\))?)*)"
_EXTENDS = re.compile(rf"^ *EXTENDS{_NAMES}", re.MULTILINE)
_IMPORTS = re.compile(rf"\b(?:EXTENDS|INSTANCE){_NAMES}")
_VARIABLES = re.compile(rf"^ *VARIABLES?{_NAMES}", re.MULTILINE)
_CONSTANTS = re.compile(rf"^ *CONSTANTS?{_NAMES}", re.MULTILINE)
_INSTANCE = re.compile(r"\s*INSTANCE\s+(\w+)(?:\s+WITH\b(.*))?", re.DOTALL)
_LET_OR_IN = re.compile(r'"(?:[^"\\\n]|\\.)*"|\b(LET|IN)\b')
NAME: Final = re.compile(r'"[^"]*"|\.\.|[.\\!]\w+|\w+\s*\|->|(?:\]|>>)_|(\w+)')
"""Its group is a name; it is empty for strings, operators, the fields of records and the members of instances."""
_IN_CODE = re.compile(r'\(\*|\\\*.*|(?P<string>"(?:[^"\\\n]|\\.)*")')
_IN_COMMENT = re.compile(r"\(\*|\*\)")
_PRIMED = re.compile(r"[\w\])]'|\bUNCHANGED\b")
_CALL = re.compile(r"^([A-Za-z_]\w*)\((.*)\)$", re.DOTALL)
_QUANTIFIED = re.compile(r"^\\A\s+(\w+)\s+\\in\s+([^:]+?)\s*:\s*(.*)$", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Definition:
    """`name(parameters) == body`. `conjuncts` are the texts of its flat list, empty if its body is not one.

    `lines` has the lines of its module, counted from 0, that each conjunct occupies. `words` are all names in its body.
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
    """A module and all that it extends: definitions by name, variables in order, and the names of the modules."""

    definitions: Mapping[str, Definition]
    variables: tuple[str, ...]
    modules: frozenset[str]
    constants: tuple[str, ...]
    texts: Mapping[str, str]

    def instance(self, name: str) -> "tuple[Source, dict[str, str]] | None":
        """If `name == INSTANCE M WITH ...`, the source of M and the expression for each substituted name."""
        found = _INSTANCE.match(self.definitions[name].body) if name in self.definitions else None
        return (parse(self.texts, found[1]), _substitutions(found[2])) if found else None

    def used_by(self, names: Iterable[str]) -> frozenset[str]:
        """The definitions among these names, and all that they mention, directly or through others."""
        used: set[str] = set()
        waiting = self.definitions.keys() & names
        while waiting:
            name = waiting.pop()
            used.add(name)
            waiting |= (self.definitions.keys() & self.definitions[name].words) - used
        return frozenset(used)

    def is_action(self, text: str, inside: frozenset[str] = frozenset()) -> bool:
        """Does a formula refer to the next state, itself or through definitions other than those it is `inside`?"""
        names = (self.definitions.keys() & (token for _, token in tokens(text))) - inside
        return has_prime(text) or any(self.is_action(self.definitions[name].body, inside | names) for name in names)


def read(search_path: Iterable[Path], module: str) -> Source:
    """Read a module and the modules that it extends, if they are on the search path."""
    return parse(module_texts(search_path), module)


def parse(texts: Mapping[str, str], module: str) -> Source:
    """Parse a module and those that it extends, or instantiates without a name, as far as `texts` has them."""
    definitions: dict[str, Definition] = {}
    variables: dict[str, None] = {}
    constants: dict[str, None] = {}
    waiting, seen = [module], {module}
    while waiting:
        name = waiting.pop()
        text = _code(texts.get(name, ""))
        for start, end in _units(text):
            if head := _DEFINITION.match(text, start):
                definitions.setdefault(head[1], _definition(head, end, name))
            elif instance := _INSTANCE.match(text, start, end):
                others = {other: texts[other] for other in texts if other != name}  # ends a cycle
                definitions = _instantiated(parse(others, instance[1]), _substitutions(instance[2])) | definitions
        variables |= _declared(_VARIABLES, text)
        constants |= _declared(_CONSTANTS, text)
        waiting.extend(other for other in _declared(_EXTENDS, text) if other not in seen)
        seen.update(waiting)
    return Source(definitions, tuple(variables), frozenset(seen), tuple(constants), texts)


def renamed(formula: str, names: Mapping[str, str]) -> str:
    """The formula with these names replaced, and its lines indented so that bulleted lists stay aligned."""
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


def _code(text: str) -> str:
    """A module without comments, and without the text before and after it. Lines keep their numbers."""
    start = header.start() if (header := re.search(r"-{4,}\s*MODULE\b", text)) else 0
    return "\n" * text.count("\n", 0, start) + without_comments(text[start:]).partition("\n====")[0]


def _units(text: str) -> Iterator[tuple[int, int]]:
    """Where each definition, declaration or theorem begins and ends. The definitions in a LET are not units."""
    starts = []
    depth = position = 0
    for match in _SECTION.finditer(text):
        keywords = _LET_OR_IN.findall(text, position, match.start())
        depth += keywords.count("LET") - keywords.count("IN")
        if depth <= 0 and not text[position : match.start()].rstrip().endswith("=="):
            starts.append(match.start())
        position = match.start()
    return pairwise([*starts, len(text)])


def _substitutions(text: str | None) -> dict[str, str]:
    pieces = re.split(r",?\s*(\w+)\s*<-", text or "")[1:]
    values = (" ".join(piece.split()) for piece in pieces[1::2])
    return {name: each if each.isidentifier() else f"({each})" for name, each in zip(pieces[::2], values, strict=True)}


def _instantiated(source: Source, substitutions: Mapping[str, str]) -> dict[str, Definition]:
    definitions = {}
    for name, definition in source.definitions.items():
        body = renamed(definition.body, substitutions)
        definitions[name] = replace(definition, body=body, words=frozenset(re.findall(r"\w+", body)))
    return definitions


def dependencies(texts: Mapping[str, str], module: str) -> dict[str, str]:
    """The texts, without comments, of a module and of all in `texts` that it extends or instantiates, at any depth."""
    found: dict[str, str] = {}
    waiting = {module} & texts.keys()
    while waiting:
        name = waiting.pop()
        found[name] = without_comments(texts[name])
        waiting |= (_declared(_IMPORTS, found[name]).keys() & texts.keys()) - found.keys()
    return found


def _declared(declaration: re.Pattern[str], text: str) -> dict[str, None]:
    return {name: None for names in declaration.findall(text) for name in re.findall(r"\w+", names) if name != "_"}


def without_comments(text: str) -> str:
    """The text without its comments. Blanks replace block comments, so that columns stay the same."""
    kept: list[str] = []
    depth, position = 0, 0
    while found := (_IN_COMMENT if depth else _IN_CODE).search(text, position):
        if depth:
            kept.append(_blanks(text[position : found.end()]))
        else:
            kept += text[position : found.start()], "  " if found[0] == "(*" else found["string"] or ""
        depth += (found[0] == "(*") - (found[0] == "*)")
        position = found.end()
    return "".join(kept) + (_blanks(text[position:]) if depth else text[position:])


def _blanks(text: str) -> str:
    return "\n".join(" " * len(line) for line in text.split("\n"))


def _definition(head: re.Match[str], end: int, module: str) -> Definition:
    text = head.string
    line = text.rfind("\n", 0, head.end()) + 1
    # blanks for the head, to keep the columns of a list that begins on the same line
    body = " " * (head.end() - line) + text[head.end() : end]
    conjuncts = _conjuncts(body)
    first = text.count("\n", 0, line)
    return Definition(
        head[1],
        tuple(re.findall(r"\w+(?:\s*\([_, ]*\))?", head[2] or "")),
        tuple(conjunct for conjunct, _ in conjuncts),
        has_prime(body),
        module,
        tuple(range(first + lines.start, first + lines.stop) for _, lines in conjuncts),
        frozenset(re.findall(r"\w+", body)),
        body,
    )


def _conjuncts(body: str) -> list[tuple[str, range]]:
    """The conjuncts of the body's flat list, each with its lines in the body; empty if it is not such a list."""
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
    """Does it refer to the next state?"""
    return _PRIMED.search(text) is not None


def call(text: str) -> tuple[str, list[str]] | None:
    """The operator and the arguments, if the text is a single application of an operator."""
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
    """(left, operator, right) if the text is a single comparison."""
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
    """(variable, set, body) if the text is `\\A x \\in S : body`."""
    match = _QUANTIFIED.match(text.strip())
    return (match[1], match[2], match[3]) if match else None


def tokens(text: str) -> Iterator[tuple[int, str]]:
    """The tokens, each with its position."""
    return ((match.start(), match.group()) for match in _TOKEN.finditer(text))


def _spaced(text: str) -> Iterator[str]:
    """The tokens and the blanks between them, which together make up the text."""
    position = 0
    for match in _TOKEN.finditer(text):
        if match.start() > position:
            yield text[position : match.start()]
        yield match.group()
        position = match.end()
    if position < len(text):
        yield text[position:]
