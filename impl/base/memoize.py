"""A cache for functions whose arguments come from clients. `lru_cache` limits its entries, but not their size."""

from collections.abc import Callable
from functools import cache, wraps
from typing import Final, ParamSpec, TypeVar, cast

ENTRY_CHARS: Final = 64
"""What each entry counts besides its arguments."""
P = ParamSpec("P")
T = TypeVar("T")


def memoize(chars_max: int = 512 * 1024) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Like `functools.cache`, and as fast on a hit, but emptied when the arguments in it exceed `chars_max` as text."""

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
