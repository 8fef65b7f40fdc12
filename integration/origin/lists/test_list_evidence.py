"""In shared mode, a list neither keeps an object readable nor makes one that the store serves a 404."""

import asyncio
from pathlib import Path

import pytest

from integration.origin.lists.snapshot_site import PREFIX, hold, page, play
from tracegen.amberio.cluster.scripting import expect, texts
from tracegen.amberio.targets.incidents.site import IncidentSite

pytestmark = pytest.mark.gate

TTL_S = 60


def cut_off(site: IncidentSite) -> None:
    site.origin.route("n1").faults.outage = "refuses"


async def statuses(site: IncidentSite, *keys: str) -> list[int]:
    return [(await site.client.ask("GET", f"/photos/{key}")).status for key in keys]


@pytest.mark.deep
def test_lists_keep_no_object_readable_that_the_origin_denies(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        expect("the first reads", await statuses(site, "a", "b"), [200, 200])
        site.origin.refused_keys |= {f"{PREFIX}a"}
        for _ in range(3):
            await asyncio.sleep(TTL_S / 2)
            await site.client.must(200, "GET", "/photos?list-type=2", **{"cache-control": "no-cache"})
        expect("the read after the TTL", await statuses(site, "a"), [403])
        cut_off(site)
        expect("the reads in an outage", await statuses(site, "a", "b"), [503, 200])
        expect("the list in an outage", (await page(site))[0], "abc")

    play(tmp_path, "shared", script, TTL_S)


def test_a_denial_of_a_read_that_bypasses_the_cache_ends_its_hits_too(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        expect("the first read", await statuses(site, "a"), [200])
        site.origin.refused_keys |= {f"{PREFIX}a"}
        expect("the reads", await statuses(site, "a?partNumber=1", "a"), [403, 403])

    play(tmp_path, "shared", script, TTL_S)


@pytest.mark.deep
def test_a_gap_in_a_list_answers_a_read_only_in_an_outage_and_only_if_it_hides_nothing(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.client.must(200, "GET", "/photos?list-type=2")
        hold(site, "g")
        expect("a key in a gap", await statuses(site, "g"), [200])
        cut_off(site)
        expect("the reads in an outage", await statuses(site, "z", "z/1", "a/1", "z.versions/1"), [404, 404, 503, 503])

    play(tmp_path, "shared", script, TTL_S)


def test_an_object_that_a_list_omits_is_looked_up_and_then_leaves_the_lists(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        expect("the first read", await statuses(site, "a"), [200])
        site.origin.fake_bucket.delete_object(f"{PREFIX}a", None)
        await site.client.must(200, "GET", "/photos?list-type=2")
        await asyncio.sleep(1)
        cut_off(site)
        listed = texts(await site.client.must(200, "GET", "/photos?max-keys=2"), "Key")
        expect("the outage", (await statuses(site, "a"), listed), ([404], ["b", "c"]))

    play(tmp_path, "shared", script, TTL_S)
