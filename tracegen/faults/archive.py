"""Common code of the faults between nodes and the archive: the routes hit, and the requests affected."""

from collections.abc import Sequence

from tracegen.backends.archive.interface import ArchiveBehind, Way
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import FaultContext, Seen


def behind(context: FaultContext) -> ArchiveBehind:
    """The archive of the scene's cluster. Raises HarnessError if there is none that can be broken."""
    archive = context.cluster.archive
    if archive is None:
        raise HarnessError(f'{context.spec.nemesis} needs an archive of kind s3; set [archive] kind = "s3"')
    return archive


def ways(context: FaultContext) -> list[Way]:
    """The routes of the nodes that are hit."""
    return [behind(context).way(node) for node in context.nodes]


def end_hanging_requests(context: FaultContext) -> None:
    """The fault is over: end all requests that wait for an answer which will never come."""
    for node in context.nodes:
        behind(context).end_hanging_requests(node)


async def watch(context: FaultContext, fault: str) -> Seen:
    """Wait until the fault is over. It took effect if it hit any request; not every node needs to have sent one."""
    before = counts(context, fault)
    await context.wait_out()
    hits = [now - then for now, then in zip(counts(context, fault), before, strict=True)]
    details = (f"{node} {count}" for node, count in zip(context.nodes, hits, strict=True))
    return Seen(sum(hits) > 0, "requests to the archive that met it: " + ", ".join(details))


def counts(context: FaultContext, fault: str) -> Sequence[int]:
    """For each node, how many requests this fault has hit so far."""
    return [way.done[fault] for way in ways(context)]
