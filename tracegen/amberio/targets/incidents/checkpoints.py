"""Incidents about checkpoints, the copies of a cluster's own state at its origin (docs/operate/recovery.md).

The site may be lost at any instant, so a dry run of the recovery checks the states that the origin passes through.
"""

import asyncio
import itertools
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final, cast

from impl.base.errors import AmberioError, OutcomeUnknown
from impl.base.model import BUCKETS_START, attribute
from impl.components.lakehouse.catalog.entries import CatalogEntry
from impl.components.lakehouse.catalog.store import Transaction
from impl.components.lakehouse.component import RunningLakehouse
from impl.components.volumes.component import RunningVolumes
from impl.components.volumes.gateway import LINGER_S, MAINTAIN_EVERY_S
from impl.components.volumes.log.objects import VolumeLayout
from impl.config.storage import KeySettings
from impl.keys.master import MasterKeys
from impl.origin.remote.bucket.interface import OriginBucket, OriginObject
from impl.server.server import Server
from impl.services.recovery.checkpoint import ClusterCheckpoint, read_checkpoint
from impl.services.recovery.layout import CHUNKS, MANIFEST, SETTINGS
from impl.services.recovery.verification import verify
from tracegen.amberio.cluster.node_config import Sections
from tracegen.amberio.cluster.scripting import expect, tagging, until, versioning
from tracegen.amberio.cluster.sim.environment import SimClock
from tracegen.amberio.cluster.sim.origin import SimBucket
from tracegen.amberio.cluster.sim.settings import SECRET
from tracegen.amberio.cluster.sim.transport import open_bucket
from tracegen.amberio.targets.incidents.origin import THREE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, FAST_POLL_S, Incident, IncidentSite
from tracegen.amberio.targets.incidents.transfers import BUCKET, MODES
from tracegen.backends.sim.loop import SimLoop

PREFIX: Final = "first/"
KEYS: Final = MasterKeys([KeySettings(secret=SECRET)])
OFTEN: Final = {"enabled": True, "lease_s": 2, "every_s": 0.5, "volumes_every_s": 0.5}
NEVER: Final = OFTEN | {"every_s": 3600, "volumes_every_s": 3600}
TABLES: Final = (f"/i/{BUCKET}/id/t/a", f"/i/{BUCKET}/id/t/b")
PAUSES_S: Final = ((0, 0), (1.2, 5), (3, 1))
"""Pairs of pauses: after the commit that refers to a blocked file, and after the commit that expires the file.

For comparison, the saving of a checkpoint begins within a second.
"""
BLOCK: Final = 4096
LAYOUT: Final = VolumeLayout(4, BLOCK, 3 * BLOCK, 4 * BLOCK, fanout=2, height=2)
VOLUME_BYTES: Final = LAYOUT.span_bytes(LAYOUT.height)

Objects = Mapping[str, tuple[OriginObject, bytes]]


async def settings_are_saved(site: IncidentSite) -> None:
    """With write-through, a change of settings is at the origin when it is acknowledged, even if nodes compete."""
    await _prepare(site, "write_through", NEVER)

    async def change(node: str) -> None:
        name = f"of-{node}"
        for method, value in (("PUT", ""), ("PUT", "one"), ("DELETE", ""), ("PUT", ""), ("PUT", "two")):
            body = tagging("key", value).encode() if value else b""
            await site.client.must((200, 204), method, f"/{name}?tagging" if value else f"/{name}", body, at=node)
            saved = (await _checkpoint(site.origin.objects())).bodies.get(BUCKETS_START + name)
            expect(
                f"whether {name} is saved as {value!r}", saved is not None and value.encode() in saved, method == "PUT"
            )

    async with _verified(site) as checkpoints:
        await asyncio.gather(*map(change, site.cluster.nodes))
    sections = dict.fromkeys(checkpoint.manifest.section(SETTINGS) for checkpoint in checkpoints)
    for order in ([one.taken_ms for one in sections], [one.number for one in sections]):
        expect("the order of the saved settings", order, sorted(set(order)))
    site.origin.refused_keys.add(PREFIX + MANIFEST)
    await site.put(f"{BUCKET}/k")
    await site.client.must(424, "PUT", f"/{BUCKET}?versioning", versioning("Enabled").encode())
    expect("the losses", await _losses(site), {"state": 0})
    expect("a write before its settings are saved", (await site.client.ask("PUT", f"{BUCKET}/k", b"new")).status, 503)
    site.origin.refused_keys.clear()
    await site.put(f"{BUCKET}/k")
    saved = (await _checkpoint(site.origin.objects())).registers[BUCKETS_START + BUCKET]
    expect("the saved versioning", attribute(saved.attributes, "versioning"), "Enabled")
    objects, record = site.origin.objects(), _keys(site, f"{PREFIX}.amberio/versions/")[0]
    damaged = objects | {record: (objects[record][0], objects[record][1].swapcase())}
    expect(
        "the problems without and with a damaged version",
        [len(await _problems(one)) for one in (objects, damaged)],
        [0, 1],
    )


async def tables_have_their_files(site: IncidentSite) -> None:
    """With write-back, a saved table catalog has only whole transactions, and names only files that the origin has."""
    await _commit_with_hindrances(site, "write_back")


async def tables_are_written_through(site: IncidentSite) -> None:
    """With write-through, the saved catalog has each acknowledged commit, and names only files at the origin."""
    await _commit_with_hindrances(site, "write_through")


async def _commit_with_hindrances(site: IncidentSite, mode: str) -> None:
    """Commit to two tables while the origin fails or refuses some writes, and check each saved catalog.

    In each round, either a metadata file or the checkpoint's manifest is blocked. One commit refers to the file, and
    after a varying pause, the next commit expires it.
    """
    await _prepare(site, mode, OFTEN)
    origin, files = site.origin, list[str]()
    cases = list(itertools.product((origin.failing_keys, origin.refused_keys), (True, False), PAUSES_S))
    site.rng.shuffle(cases)

    def named(checkpoint: ClusterCheckpoint) -> set[str]:
        found = map(checkpoint.registers.get, TABLES)
        return {attribute(each.attributes, "metadata") if each else "absent" for each in found}

    async def has_last() -> bool:
        return named(await _checkpoint(origin.objects())) == {f"s3://{files[-1]}"}

    async def commit(hindered: set[str]) -> None:
        files.append(path := f"{BUCKET}/t/{len(files)}")
        site.bodies[path] = b"metadata"
        if (await site.client.ask("PUT", path, b"metadata")).status != 201:
            hindered.clear()
            await site.put(path, size_bytes=9)
        try:
            await _commit(site, path)
            expect("whether an acknowledged commit is saved", mode != "write_through" or await has_last(), True)
        except OutcomeUnknown:
            expect("whether a commit that fails is hindered", mode == "write_through" and bool(hindered), True)
        for expired in files[-2:-1]:
            site.bodies[expired] = None
            await site.client.ask("DELETE", expired)

    async with _verified(site) as checkpoints:
        await _interrupt_commit(site)
        for hindered, is_file, pauses_s in cases:
            hindered.add(PREFIX + (f"t/{len(files)}" if is_file else MANIFEST))
            for pause_s in pauses_s:
                await commit(hindered)
                await asyncio.sleep(pause_s)
            hindered.clear()
            await until("the last commit is saved", has_last)
        await until("the expired files are gone", lambda: len(_keys(site, PREFIX + "t/")) == 1)
    expect("the mixed states of two tables", [one for one in map(named, checkpoints) if len(one) > 1 or "" in one], [])


async def write_back_states_its_time(site: IncidentSite) -> None:
    """The origin has all writes before `complete_until_ms`, the status counts the rest, and an idle site is silent."""
    await _prepare(site, "write_back", OFTEN)
    origin, hot = site.origin, f"{BUCKET}/hot"

    async def has_passed(time_ms: int) -> bool:
        return (await _checkpoint(origin.objects())).manifest.complete_until_ms > time_ms

    for hindered in (origin.failing_keys, origin.refused_keys):
        hindered.add(PREFIX + "hot")
        await site.put(hot, size_bytes=9)
        began_ms = site.cluster.now_ms()
        for _ in range(4):
            await site.put(hot, f"{BUCKET}/other", size_bytes=9)
            await asyncio.sleep(1)
        expect("whether the time has passed a write that is not shipped", await has_passed(began_ms), False)
        waited_s, exposure = (site.cluster.now_ms() - began_ms) / 1000, await site.operator.call("admin:GetExposure")
        expect(f"whether {exposure} has it", exposure["objects"] in (1, 2) and exposure["seconds"] >= waited_s, True)
        hindered.clear()
        await until("the time has passed all writes", partial(has_passed, site.cluster.now_ms() - 1000))
    await asyncio.sleep(3 * A_WHILE_S)
    requests = origin.requests.total()
    await asyncio.sleep(A_WHILE_S)
    expect("the losses, and the requests", (await _losses(site), origin.requests.total()), ({}, requests))
    await site.put("local/a", "local/b", size_bytes=9)
    await site.operator.stop("n3")
    expect("the losses without one node", await _losses(site), {"no_origin": 2})
    await site.operator.stop("n2")
    exposure = await site.operator.call("admin:GetExposure")
    expect(f"whether {exposure} names the silent nodes", "backlog of n2, n3" in str(exposure), True)
    await site.operator.start("n2", "n3")


async def checkpoint_is_kept_whole(site: IncidentSite) -> None:
    """Garbage collection keeps just the chunks that a checkpoint needs, and a damaged checkpoint is repaired."""
    await _prepare(site, "write_through", OFTEN | {"verify_every_s": 2})
    origin = site.origin

    async def is_tidy(*, is_rolled_back: bool = False) -> bool:
        with suppress(AmberioError):
            saved = await _checkpoint(objects := origin.objects())
            needed = {PREFIX + key for section in saved.sections.values() for key in section.chunks()}
            stored = {*_keys(site, PREFIX + CHUNKS)}
            for each in saved.sections.values() if is_rolled_back else ():
                # The chunks of the saves that were undone look like those of a save in progress, which Collect keeps.
                start = PREFIX + each.prefix
                stored -= {
                    key
                    for key in _keys(site, start)
                    if int(key.removeprefix(start).partition("-")[0]) > each.section.number
                }
            if f"{BUCKETS_START}later" in saved.registers and needed == stored:
                return not await _problems(objects) and not await _losses(site)
        return False

    async with _verified(site):
        using, collector = asyncio.ensure_future(_use_volume(site)), site.cluster.sim_node("n3")
        while not using.done():
            await collector.run(collector.server.checkpoints.publisher.collect_garbage())
        await using
        earlier = origin.objects()[PREFIX + MANIFEST]
        await site.client.create("later")
        await until("only needed chunks are left", is_tidy)
    damages: list[Callable[[str], object]] = [origin.flip_bit, lambda key: origin.fake_bucket.swap(key, None)]
    cases: list[tuple[Callable[[str], object], str]] = [
        (lambda key: origin.fake_bucket.swap(key, earlier), MANIFEST),
        *itertools.product(damages, (CHUNKS, MANIFEST)),
    ]
    for damage, start in cases:
        needed = {
            PREFIX + key for each in (await _checkpoint(origin.objects())).sections.values() for key in each.chunks()
        }
        damage(site.rng.choice([key for key in _keys(site, PREFIX + start) if start == MANIFEST or key in needed]))
        expect("whether the damage shows", await is_tidy(is_rolled_back=True), False)
        await until("the checkpoint is repaired", partial(is_tidy, is_rolled_back=True), every_s=1)


async def checkpoint_moves(site: IncidentSite) -> None:
    """The checkpoint moves when its origin is changed or detached, and other origins point to its location."""
    await _prepare(site, site.rng.choice(MODES), OFTEN | {"volumes_every_s": 3600})
    await _use_volume(site)
    await site.operator.attach("other", "s3://cloud/other/", mode="write_back")

    async def points(prefix: str, home: str) -> bool:
        return f"s3://cloud/{home}" in str(await _problems(site.origin.objects(), prefix))

    await until("the other origin has a pointer", partial(points, "other/", PREFIX))
    for is_move, home in ((True, "second/"), (False, "other/")):
        await site.put(old := f"{BUCKET}/t/{home}old", new := f"{BUCKET}/t/{home}new", size_bytes=9)
        await _commit(site, old)
        await (
            site.operator.change_origin(BUCKET, url=f"s3://cloud/{home}")
            if is_move
            else site.operator.detach(BUCKET, waits=False)
        )
        await _commit(site, new)
        await site.delete(old)
        await (site.operator.await_transfer if is_move else site.operator.await_detached)(BUCKET)
        has_tables = TABLES[0] in (await _checkpoint(site.origin.objects(), home)).registers
        expect(f"whether {home} has the tables", has_tables, is_move)
        expect(f"the problems of {home}", await _problems(site.origin.objects(), home), [])
        expect(
            f"whether {home} has the volumes",
            (await _checkpoint(site.origin.objects(), home)).volumes_ms > 0,
            True,
        )
    expect("whether the first origin has a pointer", await points(PREFIX, "second/"), True)
    expect("what is left", _keys(site, PREFIX + CHUNKS, f"second/{CHUNKS}", f"second/{MANIFEST}"), [])


async def outdated_checkpoint_is_replaced(site: IncidentSite) -> None:
    """During a move, a write-through is acknowledged only once the old origin points to a complete checkpoint."""
    await _prepare(site, "write_through", NEVER)
    await site.operator.await_transfer(BUCKET)
    await site.operator.attach("other", "s3://cloud/other/", mode="write_through")
    await site.put(f"{BUCKET}/stuck", metadata := f"{BUCKET}/t/metadata", size_bytes=9)
    await _commit(site, metadata)
    await _use_volume(site)
    await site.operator.call("admin:SaveCheckpoint")
    origin = site.origin
    origin.refused_keys.update(("second/stuck", PREFIX + MANIFEST))  # so the move cannot end, nor leave a pointer
    await site.operator.change_origin(BUCKET, url="s3://cloud/second/")
    expect("a write before the pointer", (await site.client.ask("PUT", f"{BUCKET}/n1", b"new")).status, 503)
    await site.put("other/unaffected")
    origin.refused_keys.remove(PREFIX + MANIFEST)
    await asyncio.gather(*(site.put(f"{BUCKET}/{node}", at=node) for node in site.cluster.nodes))
    objects = origin.objects()
    expect("whether the old origin has a pointer", "s3://cloud/second/" in str(await _problems(objects)), True)
    moved = await _checkpoint(objects, "second/")
    expect("whether the tables have moved", TABLES[0] in moved.registers, True)
    expect("whether the volumes have moved", moved.volumes_ms > 0, True)
    origin.refused_keys.clear()
    await site.operator.await_transfer(BUCKET)


async def old_checkpoint_is_recovered(site: IncidentSite) -> None:
    """If a site that was lost during a move is recovered from its old origin, the new one's checkpoint is refused."""
    await _recover_during_move(site, PREFIX, "second/")


async def new_checkpoint_is_recovered(site: IncidentSite) -> None:
    """If a site that was lost during a move is recovered from its new origin, the old one's checkpoint is refused."""
    await _recover_during_move(site, "second/", PREFIX)


async def _recover_during_move(site: IncidentSite, chosen: str, other: str) -> None:
    """Lose the site while two prefixes have a checkpoint, recover from `chosen`, write, and then try `other`."""
    await _prepare(site, "write_through", NEVER)
    await site.put(f"{BUCKET}/stuck", size_bytes=9)
    origin = site.origin
    origin.refused_keys.update(("second/stuck", PREFIX + MANIFEST))  # so the move cannot end, nor leave a pointer
    await site.operator.change_origin(BUCKET, url="s3://cloud/second/")
    await site.deployment.lose_site()
    origin.refused_keys.remove(PREFIX + MANIFEST)
    expect("the problems of the other checkpoint at first", await _problems(origin.objects(), other), [])
    await site.operator.recover_site(f"s3://cloud/{chosen}")
    await site.put(f"{BUCKET}/new", size_bytes=9)
    problems = await _problems(origin.objects(), other)
    expect(f"whether the problems {problems} name {chosen}", f"s3://cloud/{chosen}" in str(problems), True)
    origin.refused_keys.clear()
    await site.operator.await_transfer(BUCKET)


async def key_outlasts_checkpoint(site: IncidentSite) -> None:
    """An old master key is retired only after the site can be recovered from its checkpoint without that key."""
    await _prepare(site, "write_back", NEVER)
    origin, new = site.origin, KeySettings(secret="the new master key, of enough length")
    for node in site.cluster.nodes:
        await site.operator.reconfigure({"encryption": {"keys": [{"secret": new.secret}]}}, node)

    async def is_retired() -> bool:
        return any(key["state"] == "retired" for key in (await site.operator.call("admin:ListMasterKeys"))["keys"])

    origin.refused_keys.add(PREFIX + MANIFEST)
    await site.operator.call("admin:RotateMasterKeys")
    await asyncio.sleep(A_WHILE_S)
    expect("whether the key is retired", await is_retired(), False)
    expect("the problems with the new key alone", len(await _problems(origin.objects(), keys=MasterKeys([new]))), 1)
    origin.refused_keys.clear()
    await until("the key is retired", is_retired)
    expect("the problems with the new key alone", await _problems(origin.objects(), keys=MasterKeys([new])), [])


async def volumes_come_back(site: IncidentSite) -> None:
    """Recovered volumes work before their data is fetched, and survive a second site loss and a detached origin."""
    await _prepare(site, mode := site.rng.choice(MODES), NEVER)
    images = await _use_volume(site)

    async def read(name: str) -> bytes:
        gateway = _server(site, "n2").component(RunningVolumes).service.gateway
        async with gateway.open(await gateway.find(name, None)) as disk:
            return await disk.read(0, VOLUME_BYTES)

    for recovery in (NEVER, OFTEN | {"every_s": A_WHILE_S}):
        await asyncio.sleep(LINGER_S + 2 * MAINTAIN_EVERY_S)  # until n2 releases the volume, which changes the catalog
        expect("the losses after a checkpoint", (await site.operator.call("admin:SaveCheckpoint"))["losses"], [])
        await site.deployment.lose_site()
        site.operator.configure({"recovery": recovery})
        await site.operator.recover_site(f"s3://cloud/{PREFIX}")
        await site.operator.await_health(*site.cluster.nodes)
        await site.client.must(200, "HEAD", f"/{BUCKET}", at="n2")
        if recovery is NEVER:
            images["disk"] = await _write_blocks(site, images["disk"])
            if mode != "write_through":
                expect("the losses after a write", await _losses(site), {"state": 0})
    await site.operator.detach(BUCKET)
    expect("the chunks that are left", _keys(site, PREFIX + CHUNKS), [])
    for name, image in images.items():
        expect(f"the image of {name}", await site.deployment.at("n2", read(name)), image)


async def _prepare(site: IncidentSite, mode: str, recovery: Sections) -> None:
    archive = {"request_lifetime_s": 6, "quarantine_retry_s": 2}
    rotation = {"jobs": {"key_rotation": True}, "encryption": {"rotation_grace_s": 1}}
    await site.operator.reconfigure({"archive": archive, "recovery": recovery, **rotation})
    await site.operator.attach(BUCKET, f"s3://cloud/{PREFIX}", mode=mode, access_key_id="id", secret_access_key="s")


async def _commit(site: IncidentSite, metadata: str, at: str = "") -> None:
    """Point both tables at a metadata file in one transaction, on the node `at` or else on a random node."""

    async def decide(transaction: Transaction[CatalogEntry]) -> None:
        for path in TABLES:
            await transaction.get(path)
            transaction.put(path, CatalogEntry("table", f"s3://{metadata}", f"s3://{BUCKET}/t"))

    node = site.cluster.sim_node(at or site.rng.choice(site.cluster.nodes))
    await node.run(node.server.component(RunningLakehouse).catalog.store.change("", decide))


async def _interrupt_commit(site: IncidentSite) -> None:
    """Kill n3 in the middle of a transaction that has changed only one of the two tables, and restart it."""
    await site.put(path := f"{BUCKET}/interrupted", size_bytes=9)
    committing = asyncio.ensure_future(_commit(site, path, "n3"))
    await until("a table has an intent", lambda: site.deployment.rows("n1").get(TABLES[0]), FAST_POLL_S)
    await site.cluster.kill("n3")
    await committing
    await site.operator.start("n3")
    await asyncio.sleep(1)


async def _use_volume(site: IncidentSite) -> dict[str, bytes]:
    """Create a volume, write to it and clone it between garbage collections. Return both volumes' contents by name."""
    volumes = _server(site, "n2").component(RunningVolumes).service
    await site.deployment.at("n2", volumes.operations.create("disk", VOLUME_BYTES, LAYOUT))
    cloned = await _write_blocks(site, bytes(VOLUME_BYTES))
    await site.deployment.at("n2", volumes.operations.snapshot("disk", "then"))
    await site.deployment.at("n2", volumes.operations.clone("disk", "then", "clone"))
    return {"clone": cloned, "disk": await _write_blocks(site, cloned)}


async def _write_blocks(site: IncidentSite, before: bytes) -> bytes:
    volumes, image = _server(site, "n2").component(RunningVolumes).service, bytearray(before)

    async def write() -> None:
        async with volumes.gateway.open(await volumes.gateway.find("disk", None)) as disk:
            for _ in range(site.rng.randint(5, 9)):
                content = site.rng.randbytes(site.rng.choice((1, 3)) * BLOCK)
                start = site.rng.randrange(0, VOLUME_BYTES - len(content), BLOCK)
                await disk.write(start, content, is_durable=True)
                image[start : start + len(content)] = content
                await (volumes.collector.collect() if site.rng.random() < 0.3 else asyncio.sleep(0.4))

    await site.cluster.sim_node("n2").run(write())
    return bytes(image)


@asynccontextmanager
async def _verified(site: IncidentSite) -> AsyncIterator[list[ClusterCheckpoint]]:
    """Record the origin's states during the context, and on exit check that a site can be recovered from each.

    Requests to the origin are delayed at random meanwhile, so that they overtake each other. The yielded list is filled
    on exit, with the checkpoint of each recorded state.
    """
    origin, states, checkpoints = site.origin, list[Objects](), list[ClusterCheckpoint]()

    def keep() -> None:
        now = origin.objects()
        if not states or now[PREFIX + MANIFEST] != states[-1][PREFIX + MANIFEST] or states[-1].keys() - now.keys():
            states.append(now)

    def on_change() -> None:
        asyncio.get_running_loop().call_soon(keep)  # a request over HTTP is executed in a task

    origin.on_change, origin.faults.slow_s = on_change, 0.2
    yield checkpoints
    origin.on_change, origin.faults.slow_s = lambda: None, 0
    expect("the problems of dry runs", [one for one in await asyncio.gather(*map(_problems, states)) if one], [])
    checkpoints += await asyncio.gather(*map(_checkpoint, states))


def _archive(objects: Objects) -> OriginBucket:
    """Return a client of a new simulated origin that holds a snapshot of these objects."""
    loop, rng = cast(SimLoop, asyncio.get_running_loop()), random.Random(0)
    bucket = SimBucket(loop, rng)
    for key, stored in objects.items():
        bucket.fake_bucket.swap(key, stored)
    return open_bucket(bucket, "operator", SimClock(loop), rng)


def _checkpoint(objects: Objects, prefix: str = PREFIX) -> Awaitable[ClusterCheckpoint]:
    return read_checkpoint(_archive(objects), prefix, KEYS)


async def _problems(objects: Objects, prefix: str = PREFIX, keys: MasterKeys = KEYS) -> list[str]:
    def open_origin(*_: object) -> OriginBucket:
        return _archive(objects)

    return (await verify(_archive(objects), prefix, keys, open_origin)).problems


def _keys(site: IncidentSite, *starts: str) -> list[str]:
    return sorted(key for key in site.origin.objects() if key.startswith(starts))


def _server(site: IncidentSite, node: str) -> Server:
    return site.cluster.sim_node(node).server


async def _losses(site: IncidentSite) -> dict[str, int]:
    return {loss["kind"]: loss["objects"] for loss in (await site.operator.call("admin:GetExposure"))["losses"]}


INCIDENTS: Final = {
    "settings-are-saved": Incident(settings_are_saved, THREE),
    "tables-have-their-files": Incident(tables_have_their_files, THREE),
    "tables-are-written-through": Incident(tables_are_written_through, THREE),
    "write-back-states-its-time": Incident(write_back_states_its_time, THREE),
    "checkpoint-is-kept-whole": Incident(checkpoint_is_kept_whole, THREE),
    "volumes-come-back": Incident(volumes_come_back, THREE),
    "checkpoint-moves": Incident(checkpoint_moves, THREE),
    "outdated-checkpoint-is-replaced": Incident(outdated_checkpoint_is_replaced, THREE),
    "old-checkpoint-is-recovered": Incident(old_checkpoint_is_recovered, THREE),
    "new-checkpoint-is-recovered": Incident(new_checkpoint_is_recovered, THREE),
    "key-outlasts-checkpoint": Incident(key_outlasts_checkpoint, THREE),
}
