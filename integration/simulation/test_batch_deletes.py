"""A batch delete may write to one key far more often than the key's head remembers write ids."""

import re
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from impl.node.versions import loading
from impl.protocol import write_ids
from integration.simulation.scripted import simulated
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import IncidentSite

pytestmark = pytest.mark.gate

ENABLED = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
REMEMBERED = 16
ENTRIES = 6 * REMEMBERED


@pytest.fixture(autouse=True)
def short_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_ids, "FINGERPRINTS_MIN", REMEMBERED)


async def delete_all(site: IncidentSite, entries: list[str]) -> None:
    """Delete the entries in one batch, repeat the request as after a lost response, and require success of both."""
    document = "".join(f"<Object><Key>k</Key>{entry}</Object>" for entry in entries)
    for _ in range(2):
        response = await site.client.must(
            200, "POST", "/data?delete", f"<Delete>{document}</Delete>".encode(), amz_sdk_invocation_id="batch"
        )
        assert (response.body.count(b"<Deleted>"), response.body.count(b"<Error>")) == (len(entries), 0)


async def version_ids(site: IncidentSite) -> list[str]:
    return re.findall(
        "<VersionId>.*?</VersionId>", (await site.client.must(200, "GET", "/data?versions")).body.decode()
    )


@pytest.mark.deep
@pytest.mark.parametrize("step", [1, -1], ids=["newest first", "oldest first"])
def test_a_batch_deletes_all_versions_of_a_key_with_one_load_for_each(
    step: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.client.create("data", versioning=ENABLED)
        for _ in range(ENTRIES):
            await site.client.must(200, "PUT", "/data/k")
        entries = (await version_ids(site))[::step]
        monkeypatch.setattr(loading, "load_for", loads := AsyncMock(wraps=loading.load_for))
        await delete_all(site, entries)
        assert len(entries) == ENTRIES and 0 < loads.call_count <= 2 * ENTRIES
        return await version_ids(site)

    assert simulated(script, tmp_path, ONE) == []


def test_a_key_that_a_batch_names_many_times_gets_one_delete_marker(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.client.create("data", versioning=ENABLED)
        await delete_all(site, [""] * ENTRIES)
        return await version_ids(site)

    assert len(simulated(script, tmp_path, ONE)) == 1
