"""An exclusive origin that hides keys, as MinIO and SeaweedFS do, neither loses nor omits an acknowledged one."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import permutations
from pathlib import Path
from typing import TypeVar
from urllib.parse import quote

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from impl.origin.remote.bucket.interface import ALWAYS, ListOptions, ObjectLabel
from impl.origin.remote.bucket.unlisted import FOLDER, UnlistedKeys
from impl.origin.remote.client.probe import probe
from impl.protocol.cache import PageQuery
from integration.origin.test_untrusted_responses import Store
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.origin.s3 import location
from tracegen.amberio.cluster.scripting import expect, texts, until
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, NO_ORIGIN, OriginShape
from tracegen.amberio.targets.incidents.origin import ONE, THREE
from tracegen.amberio.targets.incidents.site import IncidentSite
from tracegen.core.cluster import ExistingObject

PREFIX = f"{KEY_PREFIX}edge/"

LONG = "x" * 490
KEYS = st.lists(st.sampled_from(["a", "a.b", "é", "b"]), min_size=1, max_size=3).map("/".join)

T = TypeVar("T")


def set_flaw(site: IncidentSite, flaw: str) -> None:
    for node in site.deployment.shape.node_ids:
        site.origin.route(node).flaw = flaw


async def attach(site: IncidentSite, flaw: str, mode: str) -> None:
    set_flaw(site, flaw)
    await site.operator.attach("edge", **location(PREFIX), mode=mode)
    await site.operator.await_transfer("edge")


async def attach_again(site: IncidentSite) -> None:
    """Give up all registers, so that the bucket has only what the origin shows."""
    expect("the failures of the flush", await site.operator.flush("edge"), {})
    await site.operator.detach("edge", "leave")
    await site.operator.attach("edge", **location(PREFIX), mode="write_through")
    await site.operator.await_transfer("edge")


async def listed(site: IncidentSite) -> list[str]:
    return texts(await site.client.must(200, "GET", "/edge?list-type=2", cache_control="no-cache"), "Key")


async def put(site: IncidentSite, key: str, status: int = 200, at: str = "") -> None:
    await site.client.must(status, "PUT", f"/edge/{quote(key)}", key.encode(), at=at)


def notes(site: IncidentSite) -> list[bytes]:
    return sorted(body for key, (_, body) in site.origin.objects().items() if FOLDER in key)


def briefly(script: Callable[[IncidentSite], Awaitable[T]], home: Path, is_one_node: bool = True) -> T:
    """Run a script on a cluster whose requests to origins expire soon, so that it may soon forget registers."""

    async def configured(site: IncidentSite) -> T:
        await site.operator.reconfigure({"archive": {"request_lifetime_s": 4}})
        return await script(site)

    return simulated(configured, home, ONE if is_one_node else THREE, NO_ORIGIN)


@pytest.mark.parametrize(
    ("flaw", "nesting"), [("lists_snapshots", "listed"), ("hides_children", "unlisted"), ("hides_parents", "lost")]
)
def test_the_probe_finds_which_key_a_store_hides(flaw: str, nesting: str) -> None:
    store = Store()
    store.flaw = flaw
    assert store.run(probe(store.client, "token")).nesting == nesting and not store.content.objects


@given(
    keys=st.sets(KEYS, max_size=10),
    deleted=st.sets(KEYS, max_size=4),
    prefix=st.sampled_from(["", "a", "a/"]),
    limit=st.integers(1, 4),
    is_grouped=st.booleans(),
)
@example({"a", "a/b", "a/é", "a.b", "b"}, {"a/a"}, "", 1, False)
@example({"a", "a/b/a", "a/b/b", "b", "b/a"}, {"a/a/a", "a.b/a"}, "", 2, True)
@example({"a", *(f"a/{LONG}{number}" for number in range(6)), f"a/{LONG[:100]}", "a/y"}, set(), "a/", 2, False)
def test_a_list_with_notes_has_exactly_the_names_that_exist(
    keys: set[str], deleted: set[str], prefix: str, limit: int, is_grouped: bool
) -> None:
    store = Store(tested_nesting="unlisted", merges_slashes=True, lists_in_order=True)
    store.flaw, query = "hides_children", PageQuery(f"site/{prefix}", "", limit, is_grouped)
    for key in keys:
        store.content.put_object(f"site/{key}", b"x", ObjectLabel("text/plain", {}), ALWAYS)
    for key in deleted | {key for key in keys if any(key.startswith(f"{other}/") for other in keys)}:
        store.run(UnlistedKeys(store.bucket, "site/").note(f"site/{key}"))
    found, token = list[str](), None
    while True:
        store.requests = 0
        page = store.run(store.bucket.list(query.prefix, token, limit, ListOptions(is_grouped=is_grouped)))
        found += (names := sorted((*(entry.key for entry in page.objects), *page.folders)))
        assert len(names) <= limit
        if (token := page.next_token) is None:
            break
    expected = {query.folder_of(f"site/{key}") or f"site/{key}" for key in keys if key.startswith(prefix)}
    assert [name for name in found if ".amberio/" not in name] == sorted(expected)


@pytest.mark.gate
def test_hidden_keys_are_listed_and_fetched_whichever_was_written_first(tmp_path: Path) -> None:
    written = ["a", "a/b/c", "d/e", "d/f/g", "d", "old/mine", "plain/h"]

    async def script(site: IncidentSite) -> None:
        site.origin.hold([ExistingObject(PREFIX + key, b"x", "a/b") for key in ("old", "d/theirs")])
        await attach(site, "hides_children", "write_through")
        for key in written:
            await put(site, key)
        expect("the notes", notes(site), [b"a/b/c", b"d/e", b"d/f/g", b"d/theirs", b"old/mine"])
        await site.client.must(204, "DELETE", "/edge/d/e")
        await attach_again(site)
        expect("the list", await listed(site), left := sorted({*written, "old", "d/theirs"} - {"d/e"}))
        await site.operator.detach("edge")
        expect("the list after the detachment", await listed(site), left)

    briefly(script, tmp_path)


@pytest.mark.gate
def test_each_hidden_key_has_its_note_when_it_is_acknowledged_in_any_order_of_writes(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await attach(site, "hides_children", "write_through")
        written: set[str] = set()
        for number, ends in enumerate(permutations(("", "/x", "/y"))):
            for end in ends:
                await put(site, f"{number}{end}")
                written.add(f"{number}{end}")
                hidden = sorted(key.encode() for key in written if key.rpartition("/")[0] in written)
                expect("the notes", notes(site), hidden)

    briefly(script, tmp_path)


@pytest.mark.gate
def test_keys_that_different_nodes_take_in_an_outage_are_listed(tmp_path: Path) -> None:
    keys = [f"{number}{end}" for number in range(3) for end in ("", "/b")]

    async def script(site: IncidentSite) -> None:
        await attach(site, "hides_children", "write_back")
        site.origin.faults.outage = "refuses"
        await asyncio.gather(*(put(site, key, at=f"n{1 + number % 3}") for number, key in enumerate(keys)))
        site.origin.faults.outage = None
        await attach_again(site)
        expect("the list", await listed(site), keys)

    briefly(script, tmp_path, is_one_node=False)


@pytest.mark.gate
def test_a_key_is_noted_for_an_object_that_has_not_reached_the_origin_yet(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await attach(site, "hides_children", "write_through")
        site.origin.refused_keys |= {f"{PREFIX}c/d"}
        await put(site, "c/d", 424)
        await put(site, "c")
        expect("the notes", notes(site), [b"c/d"])
        site.origin.refused_keys |= {f"{PREFIX}a"}
        await put(site, "a", 424)
        await put(site, "a/b")
        expect("the notes", notes(site), [b"a/b", b"c/d"])

    briefly(script, tmp_path)


@pytest.mark.gate
def test_a_key_without_a_note_gets_one_before_its_register_is_evicted(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await attach(site, "hides_children", "write_through")
        await put(site, "a")
        await put(site, "a/b")
        site.origin.fake_bucket.delete_object(f"{PREFIX}{FOLDER}{b'a/b'.hex()}-", None)
        await site.operator.reconfigure({"cache": {"size_bytes": 1}, "advanced": {"cache_metadata_bytes_min": 1}})
        await put(site, "c")  # Eviction begins with a write.
        await until("all are evicted", lambda: site.deployment.metric("evicted_registers_total") == 3)
        expect("the list", await listed(site), ["a", "a/b", "c"])

    briefly(script, tmp_path)


@pytest.mark.gate
def test_a_store_that_would_lose_a_key_does_not_get_it(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        site.origin.hold([ExistingObject(PREFIX + key, b"x", "a/b") for key in ("old", "x.versions/old")])
        await attach(site, "hides_parents", "write_through")
        for key, status in {"a": 200, "a/b": 400, "c/d": 200, "c": 400, ".uploads/e": 400, "f.versions/g": 400}.items():
            await put(site, key, status)
        await put(site, "old/new", 424)
        await site.client.must(200, "GET", "/edge/x.versions/old")
        await site.client.must(204, "DELETE", "/edge/a")
        await put(site, "a/b")
        expect("the keys", sorted(site.archived()), [f"edge/{key}" for key in ("a/b", "c/d", "old", "x.versions/old")])

    briefly(script, tmp_path)


@pytest.mark.gate
@pytest.mark.parametrize("is_default", [False, True])
def test_a_store_that_hides_nothing_gets_no_further_request(tmp_path: Path, is_default: bool) -> None:
    async def script(site: IncidentSite) -> int:
        if is_default:
            await site.client.create("edge")
        else:
            await attach(site, "none", "write_through")
        await put(site, "a")
        before = site.origin.requests.total()
        await put(site, "a/b/c")
        return site.origin.requests.total() - before

    assert simulated(script, tmp_path, ONE, OriginShape("s3", "write_through") if is_default else NO_ORIGIN) == 2


@pytest.mark.gate
def test_a_recovered_site_lists_what_its_default_origin_hides(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        set_flaw(site, "hides_children")
        await site.operator.reconfigure({"recovery": {"enabled": True}})
        await site.client.create("edge")
        site.origin.faults.outage = "refuses"
        await site.operator.restart("n1")
        await put(site, "a/b")
        await put(site, "a")
        site.origin.faults.outage = None
        await until("both are shipped", lambda: len(site.archived()) == 2)
        await site.operator.call("admin:SaveCheckpoint")
        await site.operator.stop("n1")
        await site.deployment.lose_site()
        await site.operator.recover_site("")
        await site.operator.await_health("n1")
        expect("the list", await listed(site), ["a", "a/b"])

    simulated(script, tmp_path, ONE, OriginShape("s3", "write_back"))
