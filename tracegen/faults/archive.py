"""Common code of the faults between nodes and the archive: the routes hit, and the requests affected."""

from collections.abc import Sequence

from tracegen.backends.archive.interface import ArchiveBehind, Way
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import Scene, Seen


def behind(scene: Scene) -> ArchiveBehind:
    """The archive of the scene's cluster. Raises HarnessError if there is none that can be broken."""
    archive = scene.cluster.archive
    if archive is None:
        raise HarnessError(f'{scene.spec.nemesis} needs an archive of kind s3; set [archive] kind = "s3"')
    return archive


def ways(scene: Scene) -> list[Way]:
    """The routes of the nodes that are hit."""
    return [behind(scene).way(node) for node in scene.nodes]


def end_hanging_requests(scene: Scene) -> None:
    """The fault is over: end all requests that wait for an answer which will never come."""
    for node in scene.nodes:
        behind(scene).end_hanging_requests(node)


async def watch(scene: Scene, fault: str) -> Seen:
    """Wait until the fault is over. It took effect if it hit any request; not every node needs to have sent one."""
    before = counts(scene, fault)
    await scene.wait_out()
    hits = [now - then for now, then in zip(counts(scene, fault), before, strict=True)]
    details = (f"{node} {count}" for node, count in zip(scene.nodes, hits, strict=True))
    return Seen(sum(hits) > 0, "requests to the archive that met it: " + ", ".join(details))


def counts(scene: Scene, fault: str) -> Sequence[int]:
    """For each node, how many requests this fault has hit so far."""
    return [way.done[fault] for way in ways(scene)]
