"""A cache for functions whose arguments come from clients. `lru_cache` limits its entries, but not their size."""

from collections.abc import Callable
from functools import cache, wraps
from typing import Final, ParamSpec, TypeVar, cast

ENTRY_CHARS: Final = 64
"""The overhead that each cache entry is charged, in characters, in addition to the length of its arguments."""
P = ParamSpec("P")
T = TypeVar("T")


def memoize(chars_max: int = 512 * 1024) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Return a decorator that caches a function's results, with a bound on the total size of their arguments.

    The whole cache is cleared when the reprs of the cached arguments exceed `chars_max` characters. A hit is as fast as
    with `functools.cache`.
    """

    def decorate(function: Callable[P, T]) -> Callable[P, T]:
        held_chars = 0

        @cache
        @wraps(function)
        def cached(*arguments: P.args, **named: P.kwargs) -> T:
            nonlocal held_chars
            result, chars = function(*arguments, **named), ENTRY_CHARS + len(repr((arguments, named)))
            if held_chars + chars > chars_max:
                cached.cache_clear()
                held_chars = 0
            held_chars += chars
            return result

        return cast(Callable[P, T], cached)

    return decorate
