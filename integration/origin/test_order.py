"""At every moment, a simulated cluster in write-back mode leaves its origin in a state that the order allows.

The oracle knows nothing of stamps or ranks. It compares the order in which the origin has changed with the order in
which a client has seen its requests acknowledged, by the rule in the manual.
"""

import asyncio
import random
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Literal

import pytest

from impl.base.errors import NoQuorum, NotShipped
from impl.base.model import KEPT_START, Rank, Unshipped, kept_path
from impl.config.schema import KIB
from impl.protocol.operations import Put
from impl.protocol.order import INLINE_MAX
from integration.origin.test_progress import RATE, THREE, attach, status_after
from integration.origin.test_slow_link import ONE, USUAL
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.scripting import until
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.cluster import ExistingObject, RouteFaults

pytestmark = pytest.mark.gate

FIVE = ClusterShape(5, 3, 2, slots=16)
LARGE = 3 * RATE
SMALL = 100
VERSIONING = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


@dataclass(frozen=True)
class Change:
    """An acknowledged change. `body` is None for a deletion, and `replaces` says whether the key had an object."""

    kind: Literal["put", "conditional", "copy", "delete"]
    key: str
    body: bytes | None
    replaces: bool


class Application:
    """A client that sends one request at a time to the bucket `edge`, and records each state of the origin."""

    def __init__(self, site: IncidentSite) -> None:
        self.site = site
        self.changes: list[Change] = []
        self.objects = self.at_origin()
        self.states = [self.at_origin()]
        site.origin.on_change = lambda: self.states.append(self.at_origin())

    def at_origin(self) -> dict[str, bytes]:
        found = {key.removeprefix("edge/"): body for key, (_, body) in self.site.origin.objects().items()}
        return {key: body for key, body in found.items() if not key.startswith(".amberio")}

    async def put(self, key: str, size_bytes: int = SMALL, *, is_conditional: bool = False) -> None:
        body, headers = self.site.rng.randbytes(size_bytes), {"if_none_match": "*"} if is_conditional else {}
        await self.site.client.must(200, "PUT", f"/edge/{key}", body, **headers)
        self._note("conditional" if is_conditional else "put", key, body)

    async def copy(self, source: str, key: str) -> None:
        await self.site.client.must(200, "PUT", f"/edge/{key}", x_amz_copy_source=f"/edge/{source}")
        self._note("copy", key, self.objects[source])

    async def delete(self, key: str) -> None:
        await self.site.client.must(204, "DELETE", f"/edge/{key}")
        self._note("delete", key, None)

    async def rename(self, source: str, key: str) -> None:
        await self.copy(source, key)
        await self.delete(source)

    async def until_shipped(self) -> None:
        for _ in range(500):
            await asyncio.sleep(1)
            ready = self.site.client.ready()
            if not any([(await self.site.client.shipping(node))["pending"] for node in ready]):
                break
        assert self.at_origin() == self.objects

    def violations(self) -> list[str]:
        """Return each change that has reached the origin before an earlier one that it must wait for."""
        found, reached, shown = [], dict[str, int](), set[int]()
        for before, state in zip(self.states, self.states[1:], strict=False):
            for key in (key for key in before.keys() | state.keys() if before.get(key) != state.get(key)):
                later = range(reached.get(key, -1) + 1, len(self.changes))
                at = next(at for at in later if (self.changes[at].key, self.changes[at].body) == (key, state.get(key)))
                reached[key] = at
                shown.add(at)
                found += [f"{self._name(at)} before {self._name(other)}" for other in self._needs(at, reached, shown)]
        return found

    def _needs(self, at: int, reached: dict[str, int], shown: set[int]) -> list[int]:
        change, lacking = self.changes[at], []
        for number, earlier in enumerate(self.changes[:at]):
            if earlier.kind == "delete" or (change.kind in ("put", "copy") and not change.replaces):
                continue
            if earlier.kind == "copy" or not earlier.replaces:
                # The origin cannot show a copy of the bytes that it has already.
                is_same = any(self.changes[each].body == earlier.body for each in shown if self._same_key(each, number))
                lacking += [number] * (number not in shown and not is_same and not self._was_there(earlier))
            elif change.kind == "delete":
                later = (each for each in shown if each >= number and self._same_key(each, number))
                lacking += [number] * all(self.changes[each].body is None for each in later)
        return lacking

    def _same_key(self, one: int, other: int) -> bool:
        return self.changes[one].key == self.changes[other].key

    def _was_there(self, change: Change) -> bool:
        return self.states[0].get(change.key) == change.body

    def _name(self, at: int) -> str:
        return f"{at}: {self.changes[at].kind} {self.changes[at].key}"

    def _note(self, kind: Any, key: str, body: bytes | None) -> None:
        self.changes.append(Change(kind, key, body, key in self.objects))
        self.objects.pop(key, None)
        self.objects |= {} if body is None else {key: body}


async def started(site: IncidentSite, *existing: str, **settings: Any) -> Application:
    """Attach the bucket on a slow link, to an origin that has these keys."""
    site.origin.hold([ExistingObject(f"edge/{key}", site.rng.randbytes(LARGE), "a/b") for key in existing])
    await attach(site, "write_back", **settings)
    return Application(site)


async def prune(app: Application) -> None:
    await app.put("new1", LARGE)
    await app.put("new2", LARGE)
    await app.delete("a")
    await app.delete("b")


async def overwrite_in_turn(app: Application) -> None:
    for _ in range(3):
        await app.put("a", LARGE)
        await app.put("b", LARGE)
    await app.delete("b")
    await app.delete("a")


async def rename_twice(app: Application) -> None:
    await app.rename("a", "x")
    await app.rename("x", "y")
    await app.rename("y", "a")


async def commit(app: Application) -> None:
    for number in range(4):
        await app.put(f"data/{number}", LARGE // (number + 1))
        await app.put(f"log/{number}", is_conditional=True)
        await app.put("a")  # a pointer to the last commit, which overwrites an object that the cluster has never read


async def rotate(app: Application) -> None:
    for _ in range(INLINE_MAX + 3):
        await app.copy("b", "c")
        await app.copy("a", "b")
        await app.put("a", 70 * KIB)


async def lock_and_unlock(app: Application) -> None:
    for number in range(INLINE_MAX + 4):
        await app.put(f"work/{number}", RATE)
        await app.put("lock", 70 * KIB if number % 2 else SMALL, is_conditional=number % 3 == 0)
        await app.delete("lock")


@pytest.mark.deep
@pytest.mark.parametrize("shape", [ONE, FIVE], ids=["one", "five"])
@pytest.mark.parametrize("work", [prune, overwrite_in_turn, rename_twice, commit, rotate, lock_and_unlock])
def test_the_origin_changes_in_order(tmp_path: Path, shape: ClusterShape, work: Any) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await work(app := await started(site, "a", "b"))
        await app.until_shipped()
        return app.violations()

    assert simulated(script, tmp_path, shape, USUAL) == []


@pytest.mark.deep
@pytest.mark.parametrize("work", [prune, overwrite_in_turn, rename_twice, commit, rotate, lock_and_unlock])
def test_the_origin_changes_in_order_in_a_bucket_with_versions(tmp_path: Path, work: Any) -> None:
    async def script(site: IncidentSite) -> list[str]:
        app = await started(site)
        await site.client.must(200, "PUT", "/edge?versioning", VERSIONING.encode())
        await app.put("a", LARGE)
        await app.put("b", LARGE)
        await work(app)
        await app.until_shipped()
        return app.violations()

    assert simulated(script, tmp_path, THREE, USUAL) == []


@pytest.mark.deep
@pytest.mark.parametrize("seed", range(6))
def test_random_changes_stay_in_order_with_wrong_clocks_and_restarts(tmp_path: Path, seed: int) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.operator.reconfigure({"archive": {"request_lifetime_s": 60}})  # the longest wait after a crash
        app, rng, keys = await started(site, "a", "b"), random.Random(seed), "abcdef"
        for node in site.cluster.nodes[:2]:
            site.cluster.set_skew_ms(node, rng.choice((-1, 1)) * 200_000)
        for step in range(50):
            key, source = rng.sample(keys, 2)
            if step % 12 == 11:
                await site.cluster.kill(node := rng.choice(site.cluster.nodes))
                await site.cluster.start_node(node)
                await asyncio.sleep(2)
            match rng.randrange(5):
                case 0 if key in app.objects:
                    await app.delete(key)
                case 1 if source in app.objects and app.objects[source] != app.objects.get(key):
                    await app.copy(source, key)
                case 2 if key not in app.objects:
                    await app.put(key, is_conditional=True)
                case _:
                    await app.put(key, rng.choice((SMALL, RATE)))
        await app.until_shipped()
        return app.violations()

    assert simulated(script, tmp_path, replace(FIVE, code="rs 2+1") if seed == 5 else FIVE, USUAL) == []


@pytest.mark.deep
@pytest.mark.parametrize("does_crash", [False, True], ids=["no response", "crash"])
def test_a_late_deletion_does_not_remove_a_file_that_was_renamed_back(tmp_path: Path, does_crash: bool) -> None:
    async def script(site: IncidentSite) -> list[list[str]]:
        await site.operator.reconfigure({"archive": {"request_lifetime_s": 300}})
        app = await started(site, "a")
        await app.copy("a", "b")
        await app.until_shipped()
        site.origin.route("n1").faults = RouteFaults(late=1.0, late_s=290.0)
        await app.delete("a")
        await until("the deletion is on its way", lambda: site.origin.late)
        site.origin.route("n1").faults = RouteFaults()
        if does_crash:
            await site.cluster.kill("n1")
            await site.operator.launch("n1")
        await asyncio.sleep(80)
        assert list(app.at_origin()) == ["b"] and site.origin.late
        await app.rename("b", "a")
        await asyncio.sleep(210)
        assert not site.origin.late
        await app.until_shipped()
        return [sorted(state) for state in app.states]

    assert [] not in simulated(script, tmp_path, ONE, USUAL)


@pytest.mark.deep
def test_a_plain_put_of_a_new_key_waits_for_nothing(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> tuple[set[str], Any]:
        app = await started(site, "a")
        site.origin.refused_keys.add("edge/refused")
        await app.put("refused")
        await app.delete("a")
        await app.put("free")
        return (await status_after(site, 20))["nodes"], set(app.at_origin())

    nodes, keys = simulated(script, tmp_path, THREE, USUAL)
    assert keys == {"a", "free"}
    assert {"edge/refused": 1} in [node["lag"]["held_back"] for node in nodes.values()]


@pytest.mark.deep
@pytest.mark.parametrize("remedy", ["retry", "flush", "drop", "delete", "drop what was deleted"])
def test_each_remedy_for_a_refused_object_releases_the_changes_behind_it(tmp_path: Path, remedy: str) -> None:
    async def script(site: IncidentSite) -> list[set[str]]:
        app = await started(site, "a")
        site.origin.refused_keys.add("edge/refused")
        await app.put("refused")
        await app.delete("a")
        for number in range(20):  # A flush comes to the deletion in an earlier batch than to the refused object.
            await app.put(f"b{number}")
        if remedy == "drop what was deleted":
            await app.delete("refused")
            await app.put("refused")
            await app.delete("refused")
        await asyncio.sleep(20)
        before = app.at_origin().keys() & {"a", "refused"}
        if remedy in ("retry", "flush"):
            site.origin.refused_keys.clear()
        if remedy == "flush":
            assert not (await site.operator.call("admin:FlushOrigin", bucket="edge"))["failed"]
        elif remedy == "delete":
            await app.delete("refused")
        else:
            await site.operator.call("admin:ResolveQuarantine", path="edge/refused", decision=remedy.split()[0])
        await asyncio.sleep(20)
        return [before, app.at_origin().keys() & {"a", "refused"}]

    assert simulated(script, tmp_path, THREE, USUAL) == [{"a"}, {"refused"} if remedy in ("retry", "flush") else set()]


@pytest.mark.deep
@pytest.mark.parametrize("size_bytes", [SMALL, 60 * RATE], ids=["pointer", "dump"])
def test_an_object_that_is_replaced_faster_than_it_ships_still_advances(tmp_path: Path, size_bytes: int) -> None:
    async def script(site: IncidentSite) -> tuple[int, list[str]]:
        app = await started(site)
        for number in range(30):
            await app.put(f"data/{number}", 9 * RATE if size_bytes == SMALL else SMALL)
            await app.put("latest", size_bytes)
            await asyncio.sleep(8)
        return len({state["latest"] for state in app.states if "latest" in state}), app.violations()

    versions, violations = simulated(script, tmp_path, ONE, USUAL)
    assert versions >= 3 and violations == []


@pytest.mark.deep
def test_deletions_keep_up_with_endless_compaction(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> tuple[int, list[str]]:
        app = await started(site, "0")
        for number in range(1, 40):
            await app.put(str(number), 2 * RATE)
            await app.delete(str(number - 1))
            await asyncio.sleep(1.8)
        return min(map(int, app.at_origin())), app.violations()

    oldest, violations = simulated(script, tmp_path, THREE, USUAL)
    assert oldest > 20 and violations == []


@pytest.mark.deep
def test_a_write_does_not_make_the_scheduler_read_all_changes_that_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    rows: list[Unshipped] = []

    async def script(site: IncidentSite) -> None:
        app, queries = await started(site), site.cluster.sim_node("n1").server.origins.context.store.queries
        unshipped = queries.unshipped

        async def counted(after: tuple[int, str], limit: int) -> list[Unshipped]:
            rows.extend(page := await unshipped(after, limit))
            return page

        monkeypatch.setattr(queries, "unshipped", counted)
        site.origin.refused_keys.add("edge/refused")
        await app.put("refused")
        for number in range(400):
            await app.put(f"log/{number}", is_conditional=True)

    simulated(script, tmp_path, ONE, USUAL)
    assert 400 < len(rows) < 400 * 400 / 8


@pytest.mark.deep
def test_a_named_version_does_not_take_a_later_deletion_of_the_null_version_along(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> bool:
        app = await started(site)
        await app.put("k")
        null = app.objects["k"]
        await site.client.must(200, "PUT", "/edge?versioning", VERSIONING.encode())
        await app.put("k")
        await app.until_shipped()
        site.origin.refused_keys.add("edge/refused")
        await app.put("refused")
        await app.put("k")
        await site.client.must(200, "PUT", "/edge?versioning", VERSIONING.replace("Enabled", "Suspended").encode())
        await app.delete("k")
        await asyncio.sleep(30)
        return any(null in body for _, body in site.origin.objects().values())

    assert simulated(script, tmp_path, THREE, USUAL)


@pytest.mark.deep
def test_the_lag_is_that_of_the_oldest_unshipped_write(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> Any:
        app = await started(site, "a")
        site.origin.faults.fail = 1.0
        for _ in range(9):
            await app.put("a")
            await asyncio.sleep(10)
        return await site.client.shipping()

    assert simulated(script, tmp_path, ONE, USUAL)["oldest_s"] == pytest.approx(90, abs=2)


@pytest.mark.deep
def test_a_head_stays_small_while_a_key_is_created_and_deleted_in_an_outage(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> tuple[int, int, list[str], list[Any]]:
        app = await started(site)
        await app.put("lock")
        site.origin.faults.fail = 1.0
        for _ in range(40):
            await app.delete("lock")
            await app.put("lock")
        store = site.cluster.sim_node("n1").server.origins.context.store
        head = (await store.registers.read("edge/lock")).head
        pending_bytes = (await site.client.shipping())["pending_bytes"]
        site.origin.faults.fail = 0.0
        await app.until_shipped()
        left = [row for _, row in (await store.queries.scan(KEPT_START, None, 100)).registers if not row.is_tombstone]
        return len(head.kept) if head else 0, pending_bytes, app.violations(), left

    kept, pending_bytes, violations, left = simulated(script, tmp_path, ONE, USUAL)
    assert 0 < kept <= INLINE_MAX and pending_bytes == 41 * SMALL
    assert violations == [] and left == []


def test_the_register_of_a_spilled_head_that_no_chain_has_is_deleted(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[bool]:
        await started(site)
        server, name = site.cluster.sim_node("n1").server, kept_path("edge/lock", 3)
        await server.origins.registers.requests.coordinator.run(name, Put(etag="e", body=b""))
        await next(task for task in server.tiering.tasks if task.name == "kept heads")._run_pass()
        return [(await server.origins.context.store.registers.read(name)).is_tombstone]

    assert simulated(script, tmp_path, ONE, USUAL) == [True]


def test_a_master_key_is_not_retired_while_the_deletion_of_an_object_under_it_is_held_back(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[bool]:
        old, new = ({"secret": f"{name}-secret-0123456789abcdef"} for name in ("old", "new"))
        settings = {"jobs": {"key_rotation": True}, "recovery": {"enabled": True}}
        await site.operator.reconfigure(settings | {"encryption": {"rotation_grace_s": 1, "keys": [old]}})
        app = await started(site)
        await site.client.must(200, "PUT", "/edge/a", b"secret", x_amz_server_side_encryption="AES256")
        await site.operator.flush("edge")
        site.origin.refused_keys.add("edge/refused")
        await app.put("refused")
        await app.delete("a")
        await site.operator.reconfigure({"encryption": {"rotation_grace_s": 1, "keys": [new, old]}})
        retired = []
        for _ in range(2):
            await site.operator.call("admin:RotateMasterKeys")
            await asyncio.sleep(40)
            keys = (await site.operator.call("admin:ListMasterKeys"))["keys"]
            retired.append(any(key["state"] == "retired" for key in keys))
            site.origin.refused_keys.clear()
            await site.operator.flush("edge")
        return retired

    assert simulated(script, tmp_path, ONE, USUAL) == [False, True]


def test_a_drain_fails_if_an_object_was_quarantined_and_deleted_between_its_polls(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        app, backlogs = await started(site), site.cluster.sim_node("n1").server.origins.backlogs
        site.origin.refused_keys.add("edge/refused")
        await app.put("refused")
        stamp = await backlogs.announced_stamp()
        await asyncio.sleep(10)
        await app.delete("refused")
        await app.until_shipped()
        await backlogs.drain("edge", ("edge/",), Rank.OTHER)
        draining = asyncio.create_task(backlogs.drain("edge", ("edge/",), Rank.OTHER, stamp=stamp))
        await asyncio.wait([draining])
        assert isinstance(draining.exception(), NotShipped)

    simulated(script, tmp_path, ONE, USUAL)


def test_a_drain_fails_while_one_replica_of_a_slot_is_declared_dead_and_another_is_down(tmp_path: Path) -> None:
    """These two are a write quorum, and here they are the only nodes that have queued a write."""

    async def script(site: IncidentSite) -> None:
        app, body = await started(site), site.rng.randbytes(LARGE)
        dead, down, asking = site.deployment.runtime("n1").node.locate("edge/a")[1].nodes
        backlogs = site.cluster.sim_node(asking).server.origins.backlogs
        with site.deployment.cut_off(asking):
            await site.client.must(200, "PUT", "/edge/a", body, at=dead)
            await site.cluster.kill(dead)
            await site.cluster.kill(down)
        for step in ("pause", f"dead {dead}", "sleep 2"):
            await site.membership.run_step(step)
        assert app.at_origin() == {}
        with pytest.raises(NoQuorum, match=f"as {', '.join(sorted((dead, down)))} cannot"):
            await backlogs.drain("edge", ("edge/",))
        await site.operator.start(down)
        await backlogs.drain("edge", ("edge/",))
        assert app.at_origin() == {"a": body}

    simulated(script, tmp_path, FIVE, USUAL)


@pytest.mark.deep
def test_a_write_through_deletion_waits_for_earlier_write_back(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> set[str]:
        app = await started(site, "through/old", rules=[{"prefix": "through/", "mode": "write_through"}])
        await app.put("back/new", LARGE)
        await app.delete("through/old")
        return set(app.at_origin())

    assert simulated(script, tmp_path, THREE, USUAL) == {"back/new"}


@pytest.mark.deep
def test_nothing_waits_for_an_object_in_the_mode_none(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> set[str]:
        app = await started(site, "a", rules=[{"prefix": "local/", "mode": "none"}])
        await app.put("local/new")
        await app.delete("a")
        await asyncio.sleep(3)
        return set(app.at_origin())

    assert simulated(script, tmp_path, THREE, USUAL) == set()


@pytest.mark.deep
def test_a_checkpoint_of_a_delta_table_follows_its_files(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        app = await started(site)
        await app.put("t/data.parquet", LARGE)
        await app.put("t/_delta_log/1.checkpoint.parquet")
        await app.until_shipped()
        return list(next(filter(None, app.states)))

    assert simulated(script, tmp_path, THREE, USUAL) == ["t/data.parquet"]


@pytest.mark.deep
def test_a_flush_keeps_the_order(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> tuple[list[str], bool]:
        await prune(app := await started(site, "a", "b"))
        await site.operator.call("admin:FlushOrigin", bucket="edge")
        return app.violations(), app.at_origin() == app.objects

    assert simulated(script, tmp_path, THREE, USUAL) == ([], True)
