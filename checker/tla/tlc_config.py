r"""Reads TLC's configuration files, by the grammar of TLC's own reader (tlc2.tool.impl.ModelConfig).

    section    = INIT name | INVARIANT name* | CHECK_DEADLOCK (TRUE | FALSE) | CONSTANT assignment* | ...
    assignment = name "<-" ["[" module "]"] name | name ["(" values ")"] "=" ["[" module "]"] value
    value      = number | string | name | "{" [values] "}"

TLC takes any text that is not a token of TLA+ for the end of the file, and keeps only the last value of a constant. It
reports neither. Both are errors here, so TLC reads all of a configuration that is accepted, and reads it the same way.

Every function raises CannotCheck, with the line and the cause, if the configuration is not valid. Get the text of a
user's file with `read`, so that the message names the file too.
"""

import re
import unicodedata
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final, Literal, NamedTuple, NoReturn

from checker.errors import CannotCheck
from checker.support.text import NESTING_MAX, read_text
from checker.tla.expression import Level

_SINGLE: Final = (
    *("SPECIFICATION", "INIT", "NEXT", "VIEW", "SYMMETRY", "ALIAS", "CHECK_DEADLOCK", "_PERIODIC", "_RL_REWARD"),
)
"""The keywords that may occur only once, and take exactly one word."""
_LISTS: Final = ("CONSTANT", "INVARIANT", "CONSTRAINT", "ACTION_CONSTRAINT", "POSTCONDITION")
_SINGULAR: Final = {
    **{keyword: keyword for keyword in (*_SINGLE, *_LISTS, "PROPERTY", "_POSSIBLE")},
    **{f"{keyword}S": keyword for keyword in _LISTS},
    "PROPERTIES": "PROPERTY",
}
_OBSOLETE: Final = ("TYPE", "TYPE_CONSTRAINT")
"""The keywords with which an old TLC ends a list of names. It ignores the name after them."""
_OPERATORS: Final = re.findall(
    r"\S+",
    r"""+ ++ - -- * ** / // ^ ^^ ^+ ^* ^# % %% & && | || $ $$ ?? !! ## @@ :> <: := ::= < > <= =< >= .. ... |- |= -| =|
    (+) (-) (.) (/) (\X) \approx \asymp \bigcirc \bullet \circ \cong \div \doteq \geq \gg \leq \ll \o \odot \ominus
    \oplus \oslash \otimes \prec \preceq \propto \sim \simeq \sqcap \sqcup \sqsubset \sqsubseteq \sqsupset
    \sqsupseteq \star \subset \succ \succeq \supset \supseteq \uplus \wr -.""",
)
"""The symbols that a module can define, and that a configuration can therefore replace."""
_RESERVED: Final = ("==", "]_", "[]", "<<", ">>", "<>", "->", "|->", "=>", "<=>", "/=", "/\\", "-|-", "-+->", "----")
"""The tokens that have no place in a configuration, and must not be taken for two shorter ones."""
_SYMBOLS: Final = sorted((*_OPERATORS, *_RESERVED, *"{}()[],!=", "<-"), key=len, reverse=True)
_TOKEN: Final = re.compile(
    r"(?P<blank>[ \t\r\n]+|\\\*[^\r\n]*)|(?P<comment>\(\*)"
    r'|"(?:[^"\\\r\n]|\\[ntrf\\"])*"|\w+|' + "|".join(map(re.escape, _SYMBOLS)),
    re.ASCII,
)
_IN_COMMENT: Final = re.compile(r"\(\*|\*\)")
_NAME: Final = re.compile(r"(?![WS]F_)[0-9_]*[A-Za-z]\w*")
_INTENDED: Final = re.compile(r"\\\*[ \t]*intended:([^\r\n]*)")
_INTEGER_MAX: Final = 2**31 - 1
_DEFINE_IT: Final = "define any other value in the module, and write `Name <- Definition`"


class Assignment(NamedTuple):
    """An entry under CONSTANTS, such as `N = 3`, `Nat <- [Module]Small` or `F(1) = 2`.

    `module` and `arguments` are "" if the entry has none. The texts have a fixed layout, and no comments.
    """

    name: str
    arguments: str
    sign: Literal["=", "<-"]
    module: str
    value: str


class _Token(NamedTuple):
    text: str
    start: int


class _Section(NamedTuple):
    """A keyword, in the singular, and what follows it. `place` is the whole section's range in the text."""

    keyword: str
    place: slice
    words: tuple[_Token, ...]
    assignments: tuple[Assignment, ...]


def read(file: Path) -> str:
    """Return the text of a configuration file, after validating it."""
    validate(config := read_text(file), str(file))
    return config


def validate(config: str, file: str) -> None:
    """Raise CannotCheck unless TLC would read all of a configuration. `file` is its name, for the message."""
    _parsed(config, file)


def require_defined(config: str, file: str, defined: Collection[str]) -> None:
    """Raise CannotCheck if a configuration names a formula that is not `defined`.

    TLC does the same. It is how a misspelt keyword is noticed after a list, such as that of the invariants.
    """
    for section in _parsed(config, file):
        for word in section.words if section.keyword != "CHECK_DEADLOCK" else ():
            if word.text not in defined:
                raise CannotCheck(
                    f"{file}:{_line(config, word.start)}: names {word.text}, which the module does not define"
                )


def require_temporal_properties(config: str, file: str, levels: Mapping[str, Level]) -> None:
    """Raise CannotCheck if a PROPERTY is a state predicate. TLC checks such a formula in the initial states only."""
    replaced = replacements(config)
    for word in (word for section in _parsed(config, file) if section.keyword == "PROPERTY" for word in section.words):
        if levels.get(replaced.get(word.text, word.text)) == Level.STATE:
            raise CannotCheck(
                f"{file}:{_line(config, word.start)}: the PROPERTY {word.text} is a state predicate, which TLC checks "
                f"only in the initial states; list it under INVARIANT or, if only those states are meant, define a "
                f"property as {word.text} /\\ [][TRUE]_vars"
            )


def sections(config: str) -> Iterator[tuple[str, str]]:
    """Yield (keyword, following text) for each section in the text of a TLC configuration, without comments.

    Keywords are put into the singular, so INVARIANTS becomes INVARIANT. The text is empty or begins with a space.
    """
    for section in _parsed(config):
        entries = (f"{each.name}{each.arguments} {_right_side(each)}" for each in section.assignments)
        yield section.keyword, "".join(f" {each}" for each in (*(word.text for word in section.words), *entries))


def names(config: str, keyword: str) -> tuple[str, ...]:
    """Return the names that a TLC configuration lists under a keyword, given in the singular, such as "INVARIANT"."""
    return tuple(word.text for section in _parsed(config) if section.keyword == keyword for word in section.words)


def constants(config: str) -> list[Assignment]:
    """Return all entries under CONSTANTS in a TLC configuration, in their order."""
    return [each for section in _parsed(config) for each in section.assignments]


def assignments(config: str) -> dict[str, str]:
    """Return the right side of each entry under CONSTANTS, such as `{"Node": "<- Nodes", "N": "= 3"}`."""
    return {each.name: _right_side(each) for each in constants(config)}


def replacements(config: str) -> dict[str, str]:
    """Return `{"X": "Y"}` for each `X <- Y` or `X <- [Module]Y`. If X has several, only `constants` has them all."""
    return {each.name: each.value for each in constants(config) if each.sign == "<-"}


def assigned(config: str) -> set[str]:
    """Return the names to which a TLC configuration gives a value with `=`."""
    return {each.name for each in constants(config) if each.sign == "="}


def described(config: str, formulas: Iterable[str]) -> tuple[str, ...]:
    """Return the names of formulas for a verdict. One that the configuration replaces is shown as `Safe <- Weaker`."""
    right_sides = assignments(config)
    return tuple(f"{name} {right_sides[name]}" if name in right_sides else name for name in formulas)


def strings(config: str) -> set[str]:
    """Return the content of each string in a TLC configuration."""
    return {each.text[1:-1] for each in _Parser(config, "").tokens if each.text.startswith('"')}


def check_deadlock(config: str) -> bool | None:
    """Return the value of CHECK_DEADLOCK in the text of a TLC configuration, or None if it is not set."""
    given = names(config, "CHECK_DEADLOCK")
    return given == ("TRUE",) if given else None


def intended(config: str) -> frozenset[str]:
    r"""Return the names in each comment `\* intended: A, B`, with which a user accepts that something is unchecked."""
    return frozenset(filter(None, (name.strip() for line in _INTENDED.findall(config) for name in line.split(","))))


def unless_intended(findings: Mapping[str, str]) -> str:
    """Return one message for findings, which are given by name, with the comment that would accept them."""
    advice = f"correct that or, if it is intended, add this line to the .cfg file: \\* intended: {', '.join(findings)}"
    return "; ".join([*findings.values(), advice])


def without(config: str, *keywords: str) -> str:
    """Return a TLC configuration without the sections of these singular keywords. All other text keeps its line."""
    for section in reversed(_parsed(config)):
        if section.keyword in keywords:
            breaks = re.sub(r"[^\r\n]+", " ", config[section.place])
            config = config[: section.place.start] + breaks + config[section.place.stop :]
    return config + "\n"


def _right_side(assignment: Assignment) -> str:
    return f"{assignment.sign} {f'[{assignment.module}] ' if assignment.module else ''}{assignment.value}"


def _line(config: str, offset: int) -> int:
    return len(re.findall(r"\r\n?|\n", config[:offset])) + 1


@lru_cache(maxsize=64)
def _parsed(config: str, file: str = "the configuration") -> tuple[_Section, ...]:
    return tuple(_Parser(config, file).sections())


class _Parser:
    def __init__(self, config: str, file: str) -> None:
        self._config = config
        self._file = file
        self.tokens = [*self._tokens(), _Token("", len(config.rstrip()))]
        self._at = 0
        self._values: dict[tuple[str, str, str], tuple[Assignment, int]] = {}

    def sections(self) -> Iterator[_Section]:
        starts: dict[str, int] = {}
        while self._next.text:
            first = self._next
            if not (keyword := _SINGULAR.get(first.text)):
                self._expected("a keyword, such as INVARIANT")
            if keyword in _SINGLE and keyword in starts:
                self._fail(first.start, f"{keyword} is also in line {_line(self._config, starts[keyword])}; keep one")
            starts[keyword] = self._take().start
            if "SPECIFICATION" in starts and starts.keys() & {"INIT", "NEXT"}:
                self._fail(first.start, "TLC takes either SPECIFICATION, or INIT and NEXT; keep one")
            words, entries = [self._word(keyword)] if keyword in _SINGLE else [], []
            while keyword not in _SINGLE and self._next.text and self._next.text not in _SINGULAR:
                if keyword == "CONSTANT":
                    entries.append(self._assignment())
                else:
                    words.append(self._word(keyword))
            last = self.tokens[self._at - 1]
            yield _Section(keyword, slice(first.start, last.start + len(last.text)), tuple(words), tuple(entries))

    def _word(self, keyword: str) -> _Token:
        if keyword == "CHECK_DEADLOCK" and self._next.text not in ("TRUE", "FALSE"):
            self._expected("TRUE or FALSE after CHECK_DEADLOCK")
        if self._next.text in _OBSOLETE:
            self._fail(self._next.start, f"some releases of TLC take {self._next.text} for a keyword; use another name")
        if not _NAME.fullmatch(self._next.text):
            self._expected(f"a name after {keyword}", "write only names of definitions, with spaces between them")
        return self._take()

    def _assignment(self) -> Assignment:
        start, name = self._next.start, self._name()
        while self._skip("!"):
            name += f"!{self._name()}"
        if self._skip("<-"):
            entry = Assignment(name, "", "<-", self._module(), self._name())
        else:
            arguments = f"({self._values_until(')', 0)})" if self._skip("(") else ""
            if not self._skip("="):
                self._expected(f"= or <- after {name}, which is not a keyword")
            entry = Assignment(name, arguments, "=", self._module(), self._value(0))
        earlier, place = self._values.setdefault((name, entry.arguments, entry.module), (entry, start))
        if earlier != entry:
            self._fail(start, f"{name} has another value in line {_line(self._config, place)}; keep one")
        return entry

    def _name(self) -> str:
        if not _NAME.fullmatch(self._next.text) and self._next.text not in _OPERATORS:
            self._expected("a name", "a configuration has no expressions, and no commas between its entries")
        return self._take().text

    def _module(self) -> str:
        if not self._skip("["):
            return ""
        module = self._name()
        if not self._skip("]"):
            self._expected(f"] after the module {module}", _DEFINE_IT)
        return module

    def _value(self, depth: int) -> str:
        text = self._next.text
        if depth > NESTING_MAX:
            self._fail(self._next.start, f"sets are nested deeper than the limit of {NESTING_MAX}")
        if self._skip("{"):
            return "{}" if self._skip("}") else f"{{{self._values_until('}', depth + 1)}}}"
        if text.isdecimal():
            if len(text) > len(str(_INTEGER_MAX)) or int(text) > _INTEGER_MAX:
                self._expected(f"a number up to {_INTEGER_MAX}")
        elif not text.startswith('"') and not _NAME.fullmatch(text):
            self._expected("a natural number, a string, a model value or a set of these", _DEFINE_IT)
        return self._take().text

    def _values_until(self, closing: str, depth: int) -> str:
        values = [self._value(depth)]
        while self._skip(","):
            values.append(self._value(depth))
        if not self._skip(closing):
            self._expected(f"a comma or {closing}")
        return ", ".join(values)

    @property
    def _next(self) -> _Token:
        return self.tokens[self._at]

    def _take(self) -> _Token:
        self._at += 1
        return self.tokens[self._at - 1]

    def _skip(self, text: str) -> bool:
        return self._next.text == text and bool(self._take())

    def _tokens(self) -> Iterator[_Token]:
        at = 0
        while at < len(self._config):
            if not (found := _TOKEN.match(self._config, at)):
                self._fail(at, _unreadable(self._config[at]))
            if not found.lastgroup:
                yield _Token(found[0], at)
            at = self._end_of_comment(at) if found["comment"] else found.end()

    def _end_of_comment(self, start: int) -> int:
        depth = 0
        for found in _IN_COMMENT.finditer(self._config, start):
            if (depth := depth + (1 if found[0] == "(*" else -1)) == 0:
                return found.end()
        self._fail(start, "this comment is never closed, so TLC would ignore the rest of the file; end it with *)")

    def _expected(self, wanted: str, advice: str = "") -> NoReturn:
        found = f"{self._next.text[:80]!r}" if self._next.text else "the end of the file"
        self._fail(self._next.start, f"expected {wanted}, but found {found}{advice and '; '}{advice}")

    def _fail(self, offset: int, cause: str) -> NoReturn:
        raise CannotCheck(f"{self._file}:{_line(self._config, offset)}: {cause}")


def _unreadable(character: str) -> str:
    if character == '"':
        return (
            "this string is not closed on its line, or has an unknown escape, so TLC would stop reading here; "
            r'end it with ", and write a backslash as \\'
        )
    name = "byte-order mark" if character == "\ufeff" else unicodedata.name(character, "control character").lower()
    return (
        f"TLC cannot read {character!r} ({name}) here, and may ignore the rest of the file; "
        r"remove it, or begin a comment with \*"
    )
