"""An outbox gets each change that happens, in order, wherever its writer stops. These cases are rare in a cluster."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.api.tests.double import NodeDouble
from impl.base.errors import AmberioError, OutcomeUnknown, Overloaded
from impl.base.model import Stored
from impl.config.apis import RuleSettings
from impl.node.interface import Written
from impl.protocol.operations import NO_CONDITION
from impl.services.objects.versions import delete_current
from impl.services.objects.writers import Writers
from impl.services.outbox import ABANDON_MS, UNCONFIRMED_MAX, Origin
from impl.services.rules.bucket import Bucket, Documents
from impl.services.rules.notification import NotificationConfiguration, Subscription

PATH = "bucket/key"
PUTS = NotificationConfiguration((Subscription("id", "hook", event=("s3:ObjectCreated:*",)),))
BUCKET = Bucket("bucket", 0, "owner", "region", documents=Documents(notification=PUTS))


class Fated(NodeDouble):
    """A node double in which the ETag of a write selects its fate.

    The ETags "applied", "lost" and "late" raise `OutcomeUnknown`, and the write takes effect now, never or later. A
    "stalled" write continues only after its outbox entry was abandoned.
    """

    def __init__(self) -> None:
        super().__init__()
        self.writers = Writers(self, RuleSettings())
        self.late: list[Callable[[], Awaitable[None]]] = []
        self.made: list[int] = []

    async def write(self, path: str, stored: Stored, **terms: Any) -> Written:
        async def happen() -> Any:
            written = await NodeDouble.write(self, path, stored, **terms)
            self.made += [written.generation] if path == PATH else []
            return written

        if stored.etag == "stalled":
            self.now_ms += ABANDON_MS
            await self.abandon_all()
        elif stored.etag == "applied":
            await happen()
        elif stored.etag == "late":
            self.late.append(happen)
        if stored.etag in ("applied", "lost", "late"):
            raise OutcomeUnknown()
        written: Written = await happen()
        return written

    async def change(self, fate: str) -> None:
        node = self.writers.into(BUCKET, Origin(""))
        if fate == "unreported":
            await node.mark(PATH, condition=NO_CONDITION, write_id=None, versioned=False)
        else:
            await node.write(PATH, Stored(b"", (), 0, fate), condition=NO_CONDITION, write_id=None, content_type="")

    async def abandon_all(self) -> list[int]:
        """Apply the late writes, abandon unresolved entries, and return the generations left in the outbox."""
        while self.late:
            await self.late.pop()()
        outboxes = self.writers.outboxes
        for entry in await outboxes.update(PATH):
            if entry.applied is None:
                await outboxes.abandon(PATH, entry)
        return [entry.generation for entry in await outboxes.update(PATH)]


fates = st.sampled_from(["answered", "applied", "lost", "late", "stalled", "unreported"])


@given(st.lists(st.tuples(fates, st.sampled_from([1, 17])), max_size=4))
def test_an_outbox_has_exactly_the_changes_that_happened(runs: list[tuple[str, int]]) -> None:
    async def steps() -> None:
        node = Fated()
        for fate in (fate for fate, times in runs for _ in range(times)):
            with suppress(AmberioError):
                await node.change(fate)
        assert await node.abandon_all() == node.made

    asyncio.run(steps())


@pytest.mark.parametrize(("fate", "least"), [("lost", UNCONFIRMED_MAX), ("answered", 150)])
def test_a_full_outbox_refuses_a_change_before_it_is_made(fate: str, least: int) -> None:
    async def steps() -> None:
        node = Fated()
        with pytest.raises(Overloaded):
            for _ in range(1000):
                with suppress(OutcomeUnknown):
                    await node.change(fate)
        assert len(await node.writers.outboxes.update(PATH)) >= least
        assert await node.abandon_all() == node.made

    asyncio.run(steps())


@pytest.mark.parametrize(("versioned", "event"), [(False, "Delete"), (True, "DeleteMarkerCreated")])
def test_the_event_of_a_delete_without_versioning_matches_its_effect(versioned: bool, event: str) -> None:
    removals = NotificationConfiguration((Subscription("id", "hook", event=("s3:ObjectRemoved:*",)),))
    bucket = Bucket("bucket", 0, "owner", "region", documents=Documents(notification=removals))

    async def steps() -> None:
        node, empty = Fated(), Stored(b"", (), 0, "answered")
        await node.write(PATH, empty, condition=NO_CONDITION, write_id=None, content_type="", versioned=versioned)
        await delete_current(node.writers.into(bucket, Origin("")), bucket, PATH, condition=NO_CONDITION, write_id=None)
        assert [entry.event for entry in await node.writers.outboxes.update(PATH)] == [f"ObjectRemoved:{event}"]

    asyncio.run(steps())
