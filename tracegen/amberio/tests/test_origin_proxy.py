"""The origin's proxy with real components: boto3, and moto's server as the harness starts it."""

import asyncio
import hashlib
import random
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

import boto3.session
import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from impl.tests.waiting import until
from tracegen.amberio.cluster.origin.s3 import BUCKET, ProxiedOrigin, process_server
from tracegen.backends.origin_responses import ENDLESS_DOCUMENTS, OVERREAD
from tracegen.core.bandwidth import SharedLink
from tracegen.core.cluster import OriginEntry, RouteFaults
from tracegen.core.errors import HarnessError

pytestmark = pytest.mark.gate

WAIT_S = 60.0
KEY = "cluster/a/b c"


class World:
    """One origin for all tests of this file, a client for each of two nodes, and the event loop of the proxies."""

    def __init__(self, origin: ProxiedOrigin, runner: asyncio.Runner) -> None:
        self.origin = origin
        self._runner = runner
        self._threads = ThreadPoolExecutor(8)
        self._clients = {node: _client(origin, node) for node in ("n1", "n2")}

    def run(self, main: Any) -> Any:
        return self._runner.run(asyncio.wait_for(main, WAIT_S))

    async def ask(self, node: str, operation: str, **given: Any) -> Any:
        call = getattr(self._clients[node], operation)
        return await asyncio.get_running_loop().run_in_executor(self._threads, lambda: call(Bucket=BUCKET, **given))

    async def put(self, node: str, body: bytes, generation: int = 1, **given: Any) -> Any:
        metadata = {"amberio-generation": str(generation)}
        return await self.ask(node, "put_object", Key=KEY, Body=body, Metadata=metadata, **given)

    async def body(self, node: str = "n2") -> bytes | None:
        try:
            response = await self.ask(node, "get_object", Key=KEY)
        except ClientError as error:
            assert error.response["Error"]["Code"] == "NoSuchKey"
            return None
        content: bytes = await asyncio.to_thread(response["Body"].read)
        return content

    def is_hanging(self) -> bool:
        """Is a request of n1 held back, or left without an answer?"""
        return self.origin.late > 0 or any(
            client.is_silent for client in self.origin._proxies["n1"].listener.connections
        )

    async def put_unanswered(self, body: bytes, **given: Any) -> None:
        """A write of n1 that must get no answer. Once it hangs, its connection is reset, in place of a timeout."""
        putting = asyncio.create_task(self.put("n1", body, **given))
        await until(lambda: putting.done() or self.is_hanging())
        self.origin.break_connections("n1")
        with pytest.raises(BotoCoreError):
            await putting

    @asynccontextmanager
    async def late_put(self, body: bytes, **given: Any) -> AsyncIterator[None]:
        """A write of n1 that is held back until the end of the block, and has arrived after it."""
        proxy, is_due = self.origin._proxies["n1"], asyncio.Event()
        hold_back = proxy._hold_back

        async def hold_back_until_due(seconds: float) -> None:
            holding = asyncio.create_task(hold_back(seconds))
            await is_due.wait()
            holding.cancel()

        proxy.way.faults = RouteFaults(late=1.0, late_s=3600.0)
        with patch.object(proxy, "_hold_back", hold_back_until_due):
            await self.put_unanswered(body, **given)
        proxy.way.faults = RouteFaults()
        try:
            yield
            assert self.origin.late == 1
        finally:
            is_due.set()
        await until(lambda: not proxy.listener.handlers and not self.origin.late)

    def heal(self) -> None:
        for node in ("n1", "n2"):
            self.origin.route(node).faults = RouteFaults()
            self.origin.route(node).done.clear()
            self.origin.route(node).flaw = "none"
            self.origin._proxies[node]._draw = random.Random(node)  # keeps tests independent of their order
            self.origin.end_hanging_requests(node)


def _client(origin: ProxiedOrigin, node: str) -> Any:
    place: Any = origin.place(node)["s3"]
    keys: Any = place["credentials"]
    times = Config(read_timeout=WAIT_S, retries={"total_max_attempts": 1}, s3={"addressing_style": "path"})
    return boto3.session.Session().client(
        "s3",
        "us-east-1",
        endpoint_url=place["endpoint"],
        aws_access_key_id=keys["access_key_id"],
        aws_secret_access_key=keys["secret_access_key"],
        config=times,
    )


@pytest.fixture(scope="module")
def started(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    root = tmp_path_factory.mktemp("origin")
    log = root / "origin.log"
    origin = ProxiedOrigin(("n1", "n2"), process_server(log), log, root / "origin.ndjson", WAIT_S)
    with asyncio.Runner() as runner:
        runner.run(origin.start())
        try:
            yield World(origin, runner)
        finally:
            runner.run(origin.stop())


@pytest.fixture
def world(started: World) -> Iterator[World]:
    started.heal()
    yield started
    started.heal()
    started.run(started.ask("n2", "delete_object", Key=KEY))


def test_a_write_of_one_node_is_visible_to_other_nodes_and_to_the_harness(world: World) -> None:
    async def main() -> None:
        began_s = asyncio.get_running_loop().time()
        await world.put("n1", b"x" * 100_000, generation=7)
        assert await world.body("n2") == b"x" * 100_000
        head = await world.ask("n2", "head_object", Key=KEY)
        assert (head["ContentLength"], head["Metadata"]) == (100_000, {"amberio-generation": "7"})
        held = await world.origin.contents()
        assert held[KEY] == OriginEntry(
            100_000, hashlib.sha256(b"x" * 100_000).hexdigest(), 7, {"amberio-generation": "7"}
        )
        await world.ask("n1", "delete_object", Key=KEY)
        assert KEY not in await world.origin.contents()
        changes = [(change.key, change.generation, change.is_there) for change in world.origin.changes()[-2:]]
        assert changes == [(KEY, 7, True), (KEY, None, False)]
        now_s = asyncio.get_running_loop().time()
        assert all(began_s <= change.at_s <= now_s for change in world.origin.changes()[-2:])

    world.run(main())


def test_an_upload_in_parts_is_one_change_with_its_generation_and_keeps_its_precondition(world: World) -> None:
    async def upload(generation: int, **condition: str) -> None:
        metadata = {"amberio-generation": str(generation)}
        begun = await world.ask("n1", "create_multipart_upload", Key=KEY, Metadata=metadata)
        part = await world.ask("n1", "upload_part", Key=KEY, UploadId=begun["UploadId"], PartNumber=1, Body=b"part")
        parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
        await world.ask(
            "n1", "complete_multipart_upload", Key=KEY, UploadId=begun["UploadId"], MultipartUpload=parts, **condition
        )

    async def main() -> None:
        before = len(world.origin.changes())
        await upload(4, IfNoneMatch="*")
        (change,) = world.origin.changes()[before:]
        assert (change.generation, change.is_there) == (4, True)
        with pytest.raises(ClientError, match="PreconditionFailed"):
            await upload(5, IfNoneMatch="*")
        with pytest.raises(ClientError, match="PreconditionFailed"):
            await upload(5, IfMatch='"another"')
        assert [change.is_refused for change in world.origin.changes()[before:]] == [False, True, True]

    world.run(main())


@pytest.mark.parametrize(("outage", "seen"), [("refuses", "broken"), ("silent", "stalled")])
def test_during_an_outage_nothing_arrives_and_after_it_everything_does(world: World, outage: Any, seen: str) -> None:
    async def main() -> None:
        await world.put("n1", b"before")
        world.origin.route("n1").faults.outage = outage
        await world.put_unanswered(b"meanwhile")
        assert (await world.origin.probe_route("n1", 0.1 if seen == "stalled" else WAIT_S)).result == seen
        assert await world.body("n2") == b"before"
        assert (await world.origin.probe_route("n2", WAIT_S)).result == "answered"
        world.heal()
        await world.put("n1", b"after")
        assert await world.body("n2") == b"after"

    world.run(main())


def test_a_request_that_waits_in_a_silent_outage_ends_with_it(world: World) -> None:
    async def main() -> None:
        await until(lambda: not world.is_hanging())
        world.origin.route("n1").faults.outage = "silent"
        asked = asyncio.create_task(world.origin.probe_route("n1", WAIT_S))
        await until(world.is_hanging)
        world.heal()
        assert (await asked).result == "broken"

    world.run(main())


def test_a_slow_route_delays_requests_and_a_throttled_write_has_no_effect(world: World) -> None:
    async def main() -> None:
        way = world.origin.route("n1")
        way.faults.slow_s = 0.15
        crossing = await world.origin.probe_route("n1", WAIT_S)
        assert crossing.result == "answered" and crossing.took_ms >= 150
        way.faults = RouteFaults(throttle=1.0)
        with pytest.raises(ClientError, match="SlowDown"):
            await world.put("n1", b"no")
        assert await world.body() is None
        assert way.done["throttle"] == 1

    world.run(main())


def test_a_write_whose_response_is_lost_is_done(world: World) -> None:
    async def main() -> None:
        way = world.origin.route("n1")
        way.faults.lose = 1.0
        for number in range(4):  # some connections break, the others stay silent
            await world.put_unanswered(b"%d" % number)
            assert await world.body() == b"%d" % number
        assert way.done["lose"] == 4

    world.run(main())


def test_a_request_whose_response_is_lost_fails_when_the_fault_ends(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        way = world.origin.route("n1")
        proxy = world.origin._proxies["n1"]
        ask = proxy._ask

        async def ask_until_healed(*request: Any) -> Any:
            response = await ask(*request)
            way.faults.lose = 0.0
            world.origin.end_hanging_requests("n1")
            return response

        monkeypatch.setattr(proxy, "_ask", ask_until_healed)
        for _ in range(6):
            way.faults.lose = 1.0
            assert (await world.origin.probe_route("n1", WAIT_S)).result == "broken"

    world.run(main())


def test_a_connection_that_is_cut_leaves_all_of_a_write_or_nothing(world: World) -> None:
    async def main() -> None:
        world.origin.route("n1").faults.cut = 1.0
        left = []
        for number in range(8):
            with pytest.raises(BotoCoreError):
                await world.put("n1", b"%d" % number * 50_000)
            left.append(await world.body())
        bodies = [b"%d" % number * 50_000 for number in range(8)]
        assert set(left) <= {None, *bodies}
        assert {left[at] == body for at, body in enumerate(bodies)} == {True, False}

    world.run(main())


def test_a_read_that_is_cut_never_passes_for_a_whole_one(world: World) -> None:
    async def main() -> None:
        await world.put("n1", b"body" * 50_000)
        world.origin.route("n1").faults.cut = 1.0
        for _ in range(4):
            with pytest.raises(BotoCoreError):
                await world.body("n1")

    world.run(main())


def test_bodies_cross_a_limited_link_whole_and_no_faster_than_its_rate(world: World) -> None:
    async def main() -> None:
        clock, body = asyncio.get_running_loop().time, bytes(range(256)) * 1000
        link = world.origin.route("n1").faults.link = SharedLink(2e6, 1e6)
        start_s = clock()
        await world.put("n1", body)
        assert await world.body("n1") == body
        assert min(link.up.sent_bytes, link.down.sent_bytes) > len(body)
        assert link.up.sent_bytes / 2e6 + link.down.sent_bytes / 1e6 <= clock() - start_s

    world.run(main())


def test_an_upload_that_got_a_conflict_can_never_be_completed(world: World) -> None:
    async def main() -> None:
        upload = {"Key": KEY, "UploadId": (await world.ask("n1", "create_multipart_upload", Key=KEY))["UploadId"]}
        part = await world.ask("n1", "upload_part", PartNumber=1, Body=b"part", **upload)
        parts = {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}
        for share in (1.0, 0.0):
            world.origin.route("n1").faults.conflict = share
            with pytest.raises(ClientError, match="ConditionalRequestConflict"):
                await world.ask("n1", "complete_multipart_upload", MultipartUpload=parts, IfNoneMatch="*", **upload)
        assert await world.body() is None

    world.run(main())


def test_a_list_with_short_and_empty_pages_still_has_every_key_once(world: World) -> None:
    async def main() -> None:
        keys, sizes = [f"listed/{number}" for number in range(8)], []
        for key in keys:
            await world.ask("n2", "put_object", Key=key, Body=b"")
        world.origin.route("n1").faults.short_page = 1.0
        listed: list[str] = []
        position: dict[str, str] | None = {}
        while position is not None:
            page = await world.ask("n1", "list_objects_v2", Prefix="listed/", **position)
            listed += [entry["Key"] for entry in page.get("Contents", ())]
            sizes.append(page["KeyCount"])
            position = {"ContinuationToken": page["NextContinuationToken"]} if page["IsTruncated"] else None
        assert listed == keys and {0, 4} <= set(sizes)

    world.run(main())


def test_a_late_write_arrives_after_a_later_one(world: World) -> None:
    async def main() -> None:
        async with world.late_put(b"old", generation=1):
            await world.put("n1", b"new", generation=2)
            assert await world.body() == b"new"
        assert await world.body() == b"old"
        assert [change.generation for change in world.origin.changes()[-2:]] == [2, 1]

    world.run(main())


def test_a_late_write_with_a_condition_does_not_undo_a_later_one(world: World) -> None:
    async def main() -> None:
        first = await world.put("n1", b"first")
        async with world.late_put(b"old", IfMatch=first["ETag"]):
            await world.put("n1", b"new", IfMatch=first["ETag"])
        assert await world.body() == b"new"

    world.run(main())


def test_a_request_with_an_expired_signature_is_refused(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    proxy = world.origin._proxies["n1"]
    monkeypatch.setattr(proxy, "_lifetime_s", -1.0)
    with pytest.raises(ClientError, match="RequestTimeTooSkewed"):
        world.run(world.put("n1", b"late"))
    assert world.run(world.body()) is None


def test_an_origin_that_cannot_start_says_why(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "moto").mkdir()
    (tmp_path / "moto" / "__init__.py").write_text("raise ImportError('no moto here')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    log = tmp_path / "log"
    origin = ProxiedOrigin(("n1",), process_server(log), log, tmp_path / "changes", 5.0)

    async def main() -> None:
        try:
            await origin.start()
        finally:
            await origin.stop()

    with pytest.raises(HarnessError, match=r"(?s)exit code 1\n.*no moto here"):
        asyncio.run(main())


def test_a_flawed_store_ignores_if_match_only_on_a_missing_key(world: World) -> None:
    world.origin.route("n1").flaw = "write_ignores_missing_key"
    world.run(world.put("n1", b"first", IfMatch='"other"'))
    with pytest.raises(ClientError, match="PreconditionFailed"):
        world.run(world.put("n1", b"second", IfMatch='"other"'))


@pytest.mark.parametrize(("flaw", "left"), [("none", b"body"), ("batch_merges_slashes", None)])
def test_only_a_flawed_store_deletes_another_spelling_of_a_key(world: World, flaw: str, left: bytes | None) -> None:
    world.origin.route("n1").flaw = flaw
    world.run(world.put("n1", b"body"))
    world.run(world.ask("n1", "delete_objects", Delete={"Objects": [{"Key": KEY.replace("/", "//")}]}))
    assert world.run(world.body()) == left


@pytest.mark.parametrize(("mebibytes", "overreads"), [(9, 0), (100, 1)])
def test_reading_too_much_of_an_endless_response_is_counted(world: World, mebibytes: int, overreads: int) -> None:
    proxy = world.origin._proxies["n1"]

    async def read() -> None:
        reader, writer = await asyncio.open_connection(*proxy.address)
        writer.write(b"GET /bucket HTTP/1.1\r\n\r\n")
        with suppress(ConnectionError, EOFError):
            for _ in range(mebibytes):
                await reader.readexactly(2**20)
        writer.close()
        await until(lambda: not proxy.listener.handlers)

    proxy.way.faults.malform = 1.0
    with patch("tracegen.backends.origin_proxy.made_up", return_value=ENDLESS_DOCUMENTS[0]):
        world.run(read())
    assert proxy.way.done[OVERREAD] == overreads
