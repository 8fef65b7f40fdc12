"""The interface for drawing an operation's random parameters, and the values that many operations share.

A draw function need not know whether its operation will succeed: the generator asks the model, and drops most steps
that would fail. Names come from small sets, so that steps encounter each other's effects.
"""

import random
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple, TypeVar

from tracegen.amberio.model.request import Check
from tracegen.amberio.model.rules.origins import is_offered
from tracegen.amberio.model.rules.select import FORMATS, PLAIN_LINES, Records
from tracegen.amberio.model.state import INLINE_BYTES_MAX, Bucket, State, Version
from tracegen.amberio.model.steps import ACCOUNTS, Content, Document, Moment, Step

BUCKETS: Final = ("photos", "photos-2", "ledger")
KEYS: Final = ("a", "a/b", "a/c", "b")
AWKWARD_KEYS: Final = (
    *("a//b", "a/", "/a", "a/../b", ".", "a b+c", "a%2Fb", "a?b#c&d=e", "<a>&'\"", "a\\b", "a0", "a*"),
    *("é", "e\u0301", "\uff5e", "\U0001f600", "a/" + "k" * 990, "_a", "null"),
)
LISTED_KEYS: Final = (
    *("0", "a-", "a.b", "a/a", "a/b", "a/d/a", "a/d/b", "a/d/c", "a/e", "a0"),
    *("ab", "b", "b/a", "b/b", "c/a", "c/b/a", "c/c", "d"),
)
"""The keys that fill a bucket with the feature `long_lists`. Some sort just before or after a common prefix."""
TOLERATED_STALL_S: Final = 0.9
"""A stall that is just too short to make the server discard an origin's response."""
REDRAWS: Final = 10
SIZES: Final = (0, 1, 5, 10, 100, 1000, 5000)
LARGE_SIZES: Final = (
    INLINE_BYTES_MAX - 1,
    INLINE_BYTES_MAX,
    INLINE_BYTES_MAX + 1,
    70_000,
    2 * INLINE_BYTES_MAX,
    140_000,
)
TAGS: Final[tuple[Document, ...]] = (
    {"class": "public"},
    {"class": "secret"},
    {"class": "public", "a b": "c/d=é"},
    {"empty": ""},
)

Value = TypeVar("Value")


class Prerequisite(Exception):
    """A signal to the generator to draw a step of another operation first, and then to try again.

    The exception's argument names that operation, such as "s3:CreateBucket".
    """


class Draw:
    """The source of the random choices for one step, informed by the model's current state.

    Args:
        rival: A concurrent step, whose bucket and key the new step is to use.
        recent: The latest value of each parameter in earlier steps. With the feature `locality`, these values are
            preferred, so that one version, upload or table gets a long history.
        keys: The keys from which those of new objects are drawn, if the run does not use all.

    Attributes:
        account: The account that will usually send the step. Draw functions may change it.
    """

    def __init__(
        self,
        rng: random.Random,
        state: State,
        rival: Step | None = None,
        recent: Document | None = None,
        keys: Sequence[str] = (),
    ) -> None:
        self.rival = rival.parameters if rival else {}
        self.rng = rng
        self.state = state
        self.account = ACCOUNTS[self.maybe(0.25)]
        self._keys = keys
        self._recent = recent if recent and self.uses("locality", 0.8) else {}
        self.must_fail = False
        """Whether the generator may keep the step only if the model predicts an error."""
        self.checked: Sequence[Check] = ()
        """The permissions that the latest requests have needed."""

    def maybe(self, share: float = 0.5) -> bool:
        """Return True with probability `share`."""
        return self.rng.random() < share

    def pick(self, *options: Value) -> Value:
        return self.rng.choice(options)

    def sometimes(self, *options: Value, share: float = 0.3) -> Value | None:
        """Return a random option with probability `share`, and otherwise None, which leaves a parameter out."""
        return self.pick(*options) if self.maybe(share) else None

    def some(self, options: Sequence[Value], most: int = 3) -> list[Value]:
        """Return a random sample of between one and `most` of the options, without repetition."""
        return self.rng.sample(options, self.rng.randint(1, min(most, len(options))))

    def existing(self, there: Iterable[Value], *others: Value, share: float = 0.9) -> Value:
        """Return one of the existing values `there` with probability `share`, and otherwise one of `others`.

        If `there` is empty, the result is always from `others`. With the feature `locality`, recently used values are
        preferred.
        """
        options = list(there)
        options = [each for each in options if each in self._recent.values()] or options
        return self.rng.choice(options if options and self.maybe(share) else others)

    def needs(self, is_there: object, operation: str) -> None:
        """Ask for a step of `operation` first, by raising `Prerequisite`, if `is_there` is false.

        Occasionally the method returns instead, so that some steps name missing things. It never raises for a
        concurrent step.
        """
        if not is_there and not self.rival and self.maybe(0.93):
            raise Prerequisite(operation)

    def uses(self, feature: str, share: float = 0.3) -> bool:
        """Return True with probability `share` if the run has the feature, and otherwise False."""
        return feature in self.state.features and self.maybe(share)

    def bucket(self) -> Bucket:
        """Draw a bucket, and make its owner the step's usual caller.

        The bucket usually exists, and one with an exclusive origin is preferred. For a name that does not exist, an
        empty placeholder is returned.
        """
        attached = [name for name, each in self.state.buckets.items() if each.exclusive]
        name = self.rival.get("Bucket") or self.existing([*self.state.own_buckets, *4 * attached], *BUCKETS, share=0.97)
        bucket = self.state.buckets.get(name) or Bucket(name, self.account, Moment(0))
        self.account = bucket.owner
        return bucket

    def key(self, bucket: Bucket, share: float = 0.9) -> str:
        """Draw an object key: one of the bucket's with probability `share`, and otherwise one from a fixed set.

        The key of a concurrent step takes precedence, as a recently used key usually does with the feature `locality`.
        """
        if "Key" in self.rival:
            return str(self.rival["Key"])
        if self._recent.get("Key") in KEYS + AWKWARD_KEYS and self.maybe(0.8):
            return str(self._recent["Key"])
        if bucket.objects and self.maybe(share):
            return self.pick(*bucket.objects)
        key = self.rng.choice(self._keys or (AWKWARD_KEYS if self.uses("awkward_keys", 0.5) else KEYS))
        if "archive" in self.state.features and (not is_offered(key) or "//" in f"/{key}" or "\\" in key):
            return KEYS[0]  # The default origin is not tested, so it may take such a key for another.
        return key if is_offered(key) or "exclusive_origins" not in self.state.features else KEYS[0]

    def version(self) -> tuple[dict[str, Any], Version]:
        """Draw an object version, and return its parameters (`Bucket`, `Key`, perhaps `VersionId`) and the version.

        If the parameters name nothing that exists, the version is an empty placeholder.
        """
        key = self.key(bucket := self.bucket())
        named: dict[str, Any] = {"Bucket": bucket.name, "Key": key}
        if self.maybe(0.5 if bucket.versioning else 0.15):
            named["VersionId"] = self.existing(
                (each.id for each in bucket.objects.get(key, ())), "null", "999999999999999"
            )
        return named, bucket.find(key, named.get("VersionId")) or Version(modified=Moment(-1))

    def version_with(self, has: Callable[[Version], object]) -> tuple[dict[str, Any], Version]:
        """Draw an object version for which `has` is true, and return the parameters that name it and the version.

        If `REDRAWS` tries find none, an arbitrary result of `version` is returned.
        """
        drawn = (self.version() for _ in range(REDRAWS))
        return next((each for each in drawn if has(each[1])), None) or self.version()

    def content(self, size_bytes: int | None = None) -> Content:
        """Draw the body of an object or part. Some bodies are equal, so that the server shares their stored parts.

        The size is random unless it is given. A body for S3 Select has whole records, and so may have another size.
        """
        if size_bytes is None:
            sizes = LARGE_SIZES if self.uses("large_bodies", 0.4) else SIZES
            size_bytes = self.rng.randint(0, max(sizes)) if self.maybe(0.3) else self.pick(*sizes)
        if self.uses("select", 0.7):
            given = self.pick(*FORMATS, *3 * FORMATS[:1])  # parts of one format add up to an object with records
            repeats = 1 + size_bytes // len(given.body) if given in PLAIN_LINES else 1
            return Records(FORMATS.index(given), repeats * len(given.body))
        return Content(0 if self.maybe(0.3) else self.rng.randrange(1000), size_bytes)

    def delays(self) -> dict[str, Any]:
        """Draw the parameters `Pauses` and `Stalls`, which let background work overtake a list (`Requests.execute`)."""
        if not self.uses("long_lists", 0.7):
            return {}
        waits = sorted(self.some(range(self.pick(6, 12, 40))))
        durations_s = 0.05, TOLERATED_STALL_S, TOLERATED_STALL_S, 2.5
        stalls = {wait: (self.pick("late_call", "late_response"), self.pick(*durations_s)) for wait in waits}
        return {
            "Pauses": self.sometimes(self.rng.choices((0, 0.05, 1.1, 3.5), k=3), share=0.6),
            "Stalls": self.sometimes(stalls, share=0.6),
        }

    def day(self) -> Moment:
        """Draw a midnight: usually one within the next ten days, and sometimes the start of the current day."""
        return Moment(self.state.day + self.pick(0, 1, 1, 2, 3, 10))


class Drawn(NamedTuple):
    """The description of how an operation's steps are generated.

    Attributes:
        parameters: The function that draws a step's arguments.
        weight: The operation's frequency relative to other operations.
        feature: The feature that a run needs for the operation, or "" for none.
    """

    parameters: Callable[[Draw], Document]
    weight: float
    feature: str


DRAWS: Final[dict[str, Drawn]] = {}
Function = TypeVar("Function", bound=Callable[[Draw], Document])


def draws(*operations: str, weight: float = 1.0, feature: str = "") -> Callable[[Function], Function]:
    """Return a decorator that registers a function to draw the random arguments of the given operations.

    Args:
        weight: The frequency of each of these operations, relative to other operations.
        feature: The feature that a run needs for these operations, or "" for none.
    """

    def declare(function: Function) -> Function:
        DRAWS.update(dict.fromkeys(operations, Drawn(function, weight, feature)))
        return function

    return declare


def without_none(**fields: Any) -> dict[str, Any]:
    """Return the keyword arguments as a dict, without those whose value is None."""
    return {name: value for name, value in fields.items() if value is not None}
