"""Follows the references of a volume: from its journal and its snapshots to their maps, and from those to extents."""

from collections.abc import AsyncIterator
from functools import partial

from impl.base.concurrency import each
from impl.base.errors import ChecksumMismatch
from impl.components.volumes.catalog import Volume, VolumeCatalog
from impl.components.volumes.log.journal import Journal
from impl.services.references import Gaps, Referrer


async def needed_objects(catalog: VolumeCatalog, volume: Volume, journal: Journal, seen: set[str]) -> set[str]:
    """Return the names of the objects that a volume's loaded journal and its snapshots need.

    The pages in `seen` are left out with all that they refer to, and the pages that are read are added to `seen`.
    Raises ChecksumMismatch if a page or the list of snapshots is missing.
    """
    names = {volume.snapshots, *(run.extent for run in journal.tail)}
    for root in (journal.root, *(snapshot.root for snapshot in (await catalog.snapshots(volume)).values())):
        async for name, page in journal.tree.pages(root, seen):
            names |= {name, *(run.extent for run in page.runs)}
    return names - {""}


async def referrers(catalog: VolumeCatalog) -> AsyncIterator[Referrer]:
    """Yield each volume for a check of durability. `catalog` must have no read cache, which could conceal a loss."""
    for name in sorted(await catalog.read()):
        yield Referrer(f"the volume {name}", partial(_gaps, catalog, name))


async def _gaps(catalog: VolumeCatalog, name: str) -> Gaps:
    if (volume := (await catalog.read()).get(name)) is None:
        return Gaps()
    journal = Journal(catalog.backing, volume.home)

    async def missing(name: str) -> str:
        try:
            await journal.tree.objects.get(name, range(0))
        except ChecksumMismatch:
            return f"the object {name} is missing"
        return ""

    try:
        await journal.load()
        names = await needed_objects(catalog, volume, journal, set())
    except ChecksumMismatch as error:
        return Gaps(missing={str(error)})
    return Gaps(missing=set(await each(missing, sorted(names))) - {""})
