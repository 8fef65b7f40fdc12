"""Applies writes that depend on versions which have left their path's head. Spec: Load of Versions.tla."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TypeVar

from msgspec.structs import replace

from impl.base.errors import Overloaded, VersionNotLoaded
from impl.node.coordinator.attempts import AttemptQueues
from impl.node.versions.reading import READS_MAX, VersionSource, load_for
from impl.protocol.operations import Write

Applied = TypeVar("Applied")


class VersionLoader:
    """Gives each write the older versions that it needs.

    Any write that deletes or replaces a version must go through a loader. For example, deleting the current version
    uncovers the one before it, which may exist only in a register of its own.
    """

    def __init__(self, source: VersionSource) -> None:
        self._source = source
        self._loading = AttemptQueues(source.advanced)

    async def apply(self, path: str, change: Write, propose: Callable[[str, Write], Awaitable[Applied]]) -> Applied:
        """Return the result of `propose(path, change)`. If that raises VersionNotLoaded, load the versions and retry.

        Raises Overloaded if the versions keep changing, and the errors of `propose`, of reads and of lists.
        """
        try:
            return await propose(path, change)
        except VersionNotLoaded:
            await self._loading.take(path)  # or each would make the loads of the others out of date
        try:
            for _ in range(READS_MAX):
                load = await load_for(self._source, path, change)
                with suppress(VersionNotLoaded):
                    return await propose(path, replace(change, load=load))
        finally:
            self._loading.give_back(path)
        raise Overloaded(f"the versions of {path!r} are changing too often; slow down")
