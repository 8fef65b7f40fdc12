"""Key rotation survives the races that the spec mutants of KeyRotation describe, each at its worst moment."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest

from impl.api.tests.double import NodeDouble
from impl.base.environment import RealClock, RealRandom
from impl.base.errors import DiskFull, KeyUnavailable, NoQuorum
from impl.base.model import CONTROL_START, RECENT_WRITES_MAX, Stored, WholeBody
from impl.config.limits import AdvancedSettings
from impl.keys.tests.rig import keys_of
from impl.node.interface import Written
from impl.protocol.operations import NO_CONDITION
from impl.services.encryption import rotation
from impl.services.encryption.envelope import Method
from impl.services.encryption.service import WHOLE, Encryption
from impl.services.outbox import Delivery, Origin, OutboxEntry, Outboxes
from impl.services.recovery.guards import NoCheckpoint

Step = Callable[[], Awaitable[object]]


class Grace(RealClock):
    """A clock whose `sleep` runs the queued `steps` instead of waiting, so they happen during the grace period."""

    def __init__(self) -> None:
        self.steps: list[Step] = []

    async def sleep(self, seconds: float) -> None:
        while self.steps:
            await self.steps.pop()()


class Rig(NodeDouble):
    """A node double with the master key "old".

    Each amend first runs one step from `before_amend`. An amend of a path in `full` raises `DiskFull`.
    """

    def __init__(self) -> None:
        super().__init__()
        self.before_amend: list[Step] = []
        self.full: set[str] = set()
        self.grace = Grace()
        keys = keys_of(self, "old")
        self.encryption = Encryption(self, keys, RealRandom())
        self.rotation = rotation.Rotation(self, keys, self.grace, 1, Outboxes(self), NoCheckpoint().release_keys)

    async def amend(self, path: str, **rest: Any) -> Written:
        if path in self.full:
            raise DiskFull("no space")
        if self.before_amend:
            await self.before_amend.pop()()
        return await super().amend(path, **rest)

    async def sealed(self, path: str, body: bytes, while_uploading: Step | None = None) -> Step:
        """Encrypt and store a body, and return a function that writes its head."""
        key = await self.encryption.new_key(path, Method("AES256"))
        stored = await self.encryption.store(lambda source: self.store(path, source, 1000), WholeBody(body), key)
        if while_uploading is not None:
            await while_uploading()
        sealed = await self.encryption.attributes(key.envelope, [(WHOLE, len(body))])
        return lambda: self.write(
            path, stored, condition=NO_CONDITION, write_id=None, content_type="", attributes=sealed
        )

    async def upload(self, path: str, body: bytes, while_uploading: Step | None = None) -> None:
        await (await self.sealed(path, body, while_uploading))()

    async def begin(self, *secrets: str) -> None:
        self.rotation.take_over(keys_of(self, *secrets).keys)
        await self.rotation.begin()

    async def rotate(self) -> None:
        await self.begin("new", "old")
        await self.rotation.run_pass()

    def read(self, path: str, secret: str = "new") -> bytes:
        """Decrypt an object with a single master key, after checking that the cluster requires no other key."""
        keys, head = keys_of(self, secret), self.heads[path]
        keys.require(asyncio.run(keys.canary()))
        content = asyncio.run(Encryption(self, keys, RealRandom()).content(path, head))
        return asyncio.run(content.read(0, head.size_bytes))


@pytest.fixture
def rig() -> Rig:
    made = Rig()
    made.advanced = AdvancedSettings(job_page_rows=1)
    asyncio.run(made.upload("a", b"first"))
    return made


def test_an_object_that_is_overwritten_meanwhile_keeps_its_new_data_key(rig: Rig) -> None:
    rig.before_amend.append(lambda: rig.upload("a", b"other"))
    asyncio.run(rig.rotate())
    assert rig.read("a") == b"other"


def test_a_write_that_lands_during_the_grace_is_found(rig: Rig) -> None:
    rig.grace.steps.append(asyncio.run(rig.sealed("b", b"late")))
    asyncio.run(rig.rotate())
    assert rig.read("b") == b"late"


def test_an_upload_may_outlast_a_whole_rotation(rig: Rig) -> None:
    asyncio.run(rig.upload("b", b"slow", rig.rotate))
    assert rig.read("b") == b"slow"


def test_a_node_with_the_old_order_of_keys_cannot_undo_a_rotation(rig: Rig) -> None:
    asyncio.run(rig.rotate())
    for step in (rig.begin("old", "new"), rig.upload("b", b"")):
        with pytest.raises(KeyUnavailable, match="retired"):
            asyncio.run(step)


def test_a_pass_does_not_retire_a_key_that_was_superseded_while_it_ran(rig: Rig) -> None:
    rig.before_amend.append(lambda: rig.begin("newest", "new", "old"))
    asyncio.run(rig.rotate())
    asyncio.run(rig.rotation.run_pass())
    assert rig.read("a", "newest") == b"first"


def test_a_pass_that_fails_retires_nothing_and_is_resumed(rig: Rig) -> None:
    async def fail() -> None:
        raise NoQuorum("for now")

    rig.before_amend.append(fail)
    asyncio.run(rig.rotate())
    with pytest.raises(KeyUnavailable, match="the cluster uses"):
        rig.read("a")
    asyncio.run(rig.rotation.run_pass())
    assert rig.read("a") == b"first"


@pytest.mark.parametrize("remembered", [1, 10])
def test_paths_that_fail_are_named_and_keep_the_key_but_hold_up_no_other(
    rig: Rig, monkeypatch: pytest.MonkeyPatch, remembered: int
) -> None:
    monkeypatch.setattr(rotation, "FAILED_PATHS_MAX", remembered)
    for path in "bc":
        asyncio.run(rig.upload(path, b"first"))
    rig.full = {"a", "b"}
    asyncio.run(rig.rotate())
    asyncio.run(rig.rotation.run_pass())
    assert (rig.rotation.resealed, rig.rotation.obstacles[0]) == (1, "'a': no space")
    for path in "ab":
        with pytest.raises(KeyUnavailable, match="the cluster uses"):
            rig.read("c")
        rig.full.remove(path)
        asyncio.run(rig.rotation.run_pass())
    assert {rig.read(path) for path in "abc"} == {b"first"} and not rig.rotation.obstacles


def test_no_key_is_retired_while_objects_wait_to_be_imported(rig: Rig) -> None:
    rig.not_imported.add("b")
    asyncio.run(rig.rotate())
    with pytest.raises(KeyUnavailable, match="the cluster uses"):
        rig.read("a")


def test_an_abandoned_key_that_is_found_again_is_rotated_before_it_is_called_retired(rig: Rig) -> None:
    (key_id,) = asyncio.run(rig.rotation.keys.canary())
    rig.rotation.take_over(keys_of(rig, "new").keys)
    asyncio.run(rig.rotation.abandon(key_id))
    asyncio.run(rig.rotate())
    assert rig.read("a") == b"first"


@pytest.mark.parametrize("planted", ["{sealed}", "{sealed:.30}", "{sealed} amk1.0123456789abcdef.AAAA"])
def test_tenant_text_that_resembles_a_sealed_secret_is_not_resealed(rig: Rig, planted: str) -> None:
    path, sealed = CONTROL_START + "account", asyncio.run(rig.rotation.keys.seal(b"secret", ""))
    kept = (("key", sealed), ("journal", f'["{planted.format(sealed=sealed)}"]'))
    stored = Stored(b"", (), 0, "")
    asyncio.run(rig.write(path, stored, condition=NO_CONDITION, write_id=None, content_type="", attributes=kept))
    asyncio.run(rig.rotate())
    (_, key), journal = rig.heads[path].attributes
    assert (keys_of(rig, "new").open(key, ""), journal) == (b"secret", kept[1])


def test_a_change_whose_node_died_is_still_reported_after_many_versions_are_resealed(rig: Rig) -> None:
    async def steps() -> None:
        outboxes, head = Outboxes(rig), rig.heads["a"]
        write = partial(rig.write, "a", Stored(b"", (), 0, ""), condition=NO_CONDITION, content_type="", versioned=True)
        for number in range(RECENT_WRITES_MAX):
            await write(write_id=str(number), attributes=head.attributes)
        entry = OutboxEntry("id", "unanswered", "ObjectCreated:Put", 0, "", Origin(""), (Delivery("hook", "rule"),))
        await outboxes.update("a", lambda _: (entry,))
        await write(write_id=entry.write_id)
        await rig.rotate()
        assert await outboxes.abandon("a", entry)

    asyncio.run(steps())
