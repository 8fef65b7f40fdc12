"""Names by which a request is recognised in another run, although its key may contain random ids. No I/O."""

import re
from collections.abc import Collection, Iterable, Sequence
from fnmatch import fnmatchcase
from typing import Final, NamedTuple
from urllib.parse import quote

from checker.bucket.log import Invoke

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

    In the pattern, `*` stands for any text without a slash.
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


def name_requests(invokes: Sequence[Invoke], learned: Collection[str] = ()) -> list[RequestName]:
    """Return a name for each request of a run. `learned` has the results of `learn_patterns`."""
    names = []
    for count, invoke in enumerate(invokes, 1):
        key = invoke.request.key
        pattern = min((each for each in learned if _matches(key, each)), default=_shape(key))
        name = RequestName(invoke.client, invoke.request.operation, pattern, 0)
        names.append(name._replace(occurrence=sum(map(name.fits, invokes[:count]))))
    return names


def learn_patterns(keys: Iterable[str], other_keys: Iterable[str]) -> set[str]:
    """Return patterns for the keys that differ between two equal runs, although they do not look like ids.

    For example, "tmp/red-fox" in one run and "tmp/shy-owl" in the other give "tmp/*".
    """
    shapes, other_shapes = ({tuple(_shape(key).split("/")) for key in each} for each in (keys, other_keys))
    learned = set()
    for shape in shapes - other_shapes:
        merged = [
            [own if own == its else "*" for own, its in zip(shape, other, strict=True)]
            for other in sorted(other_shapes - shapes)
            if len(other) == len(shape)
        ]
        if merged:
            closest = min(merged, key=lambda segments: segments.count("*"))
            learned.add("/".join(closest))
    return learned


def _shape(key: str) -> str:
    return _ADJACENT.sub("*", _VARYING.sub("*", key))


def _matches(key: str, pattern: str) -> bool:
    return key.count("/") == pattern.count("/") and fnmatchcase(key, pattern)
