"""Names by which a request is recognised in another run, although its key may contain random ids. No I/O."""

import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from typing import Final, NamedTuple
from urllib.parse import quote

from checker.systems.bucket.log import Invoke, Reply

_VARYING: Final = re.compile(
    r"""(?<![a-z0-9]) (?: [0-9a-f]{8} (?:-[0-9a-f]{4}){3} -[0-9a-f]{12}  # a UUID
                        | [a-z]*[0-9][a-z0-9]*                           # a counter, a time, or most ids
                        | [a-f]{6,} | [a-z]{16,}                         # an id that happens to have no digit
                        | (?<=/) [a-f]{2} (?=/)                          # a folder named after the start of a hash
        ) (?![a-z0-9]) | [?\[]""",
    re.IGNORECASE | re.VERBOSE,
)
_ADJACENT: Final = re.compile(r"\*(?:[-_.:]?\*)+")


class RequestName(NamedTuple):
    """The nth request, from 1, that a client sends with an S3 operation and a key that matches a pattern.

    Requests are counted from the beginning of the schedule's stage. In the pattern, `*` stands for any text without a
    slash.
    """

    client: str
    operation: str
    pattern: str
    occurrence: int

    def __str__(self) -> str:
        return f"{self.client}:{self.operation}:{quote(self.pattern, '/*=')}:{self.occurrence}"

    def is_last_of(self, invokes: Sequence[Invoke]) -> bool:
        """Return whether this name refers to the last of a run's requests so far."""
        return self.fits(invokes[-1]) and sum(map(self.fits, invokes)) == self.occurrence

    def fits(self, invoke: Invoke) -> bool:
        """Return whether a request has this name's client, operation and pattern."""
        is_alike = (invoke.client, invoke.request.operation) == (self.client, self.operation)
        return is_alike and _matches(invoke.request.key, self.pattern)


class Sent(NamedTuple):
    """A request of a trial, with the call of the description that has sent it.

    Attributes:
        step: The step of a schedule to which `function` belongs.
        writes: The number of writes that the client had begun since the stage began, including the present one.
        reply: The store's reply, whose status is 0 if the request was not executed.
    """

    invoke: Invoke
    function: str
    step: str
    writes: int
    reply: Reply


class RequestKind(NamedTuple):
    """The features that make requests alike for the search: their function, operation, key pattern and condition."""

    function: str
    operation: str
    pattern: str
    is_conditional: bool

    def __str__(self) -> str:
        return " ".join(filter(None, (self.operation, self.pattern, "(conditional)" * self.is_conditional)))


class KeyPatterns(NamedTuple):
    """What two equal runs have shown about keys.

    Attributes:
        learned: Patterns for the keys that differed, although they do not look like ids.
        stable: The shapes of the keys that both runs had. No learned pattern applies to such a key.
    """

    learned: frozenset[str] = frozenset()
    stable: frozenset[str] = frozenset()

    def of(self, key: str) -> str:
        """Return the pattern that stands for a key in every run."""
        shape = _shape(key)
        return (
            shape
            if shape in self.stable
            else min((each for each in self.learned if _matches(key, each)), default=shape)
        )


def kind_of(sent: Sent, patterns: KeyPatterns) -> RequestKind:
    """Return the kind of a request."""
    request = sent.invoke.request
    return RequestKind(sent.function, request.operation, patterns.of(request.key), request.is_conditional)


def name_requests(invokes: Sequence[Invoke], patterns: KeyPatterns) -> list[RequestName]:
    """Return a name for each request of a run."""
    names = []
    for count, invoke in enumerate(invokes, 1):
        name = RequestName(invoke.client, invoke.request.operation, patterns.of(invoke.request.key), 0)
        names.append(name._replace(occurrence=sum(map(name.fits, invokes[:count]))))
    return names


def learn_patterns(equal_runs: Iterable[tuple[Iterable[str], Iterable[str]]]) -> KeyPatterns:
    """Return the patterns that follow from the keys of pairs of equal runs.

    For example, "tmp/red-fox" in one run and "tmp/shy-owl" in the other give "tmp/*". So does "tmp/kqzv" in only one
    run, if the other has "tmp/7f3a".
    """
    learned, stable = set[str](), set[str]()
    for pair in equal_runs:
        one, other = ({_shape(key) for key in keys} for keys in pair)
        stable |= one & other
        for shapes, others in ((one, other), (other, one)):
            for shape in shapes - others:
                merged = [each for each in others if _matches(shape, each)] or [
                    "/".join(a if a == b else "*" for a, b in zip(shape.split("/"), each.split("/"), strict=True))
                    for each in others - shapes
                    if each.count("/") == shape.count("/")
                ]
                learned.update(sorted(merged, key=lambda each: (each.split("/").count("*"), each))[:1])
    return KeyPatterns(frozenset(learned), frozenset(stable))


def _shape(key: str) -> str:
    return _ADJACENT.sub("*", _VARYING.sub("*", key))


def _matches(key: str, pattern: str) -> bool:
    return key.count("/") == pattern.count("/") and fnmatchcase(key, pattern)
