"""Lets higher layers observe events of lower ones, without the lower ones depending on them."""

from collections.abc import Callable
from typing import Generic, ParamSpec

P = ParamSpec("P")


class Signal(Generic[P]):
    """An event that synchronously notifies any number of observers. Their results are ignored, so none can veto."""

    def __init__(self) -> None:
        self._observers: tuple[Callable[P, object], ...] = ()

    def subscribe(self, observer: Callable[P, object]) -> None:
        """Call `observer` at each later event, in the thread that emits it."""
        self._observers += (observer,)

    def unsubscribe(self, observer: Callable[P, object]) -> None:
        self._observers = tuple(each for each in self._observers if each != observer)

    def emit(self, *arguments: P.args, **named: P.kwargs) -> None:
        """Call all observers, in the order in which they subscribed."""
        for observer in self._observers:
            observer(*arguments, **named)
