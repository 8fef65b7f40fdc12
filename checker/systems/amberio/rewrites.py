"""Finds the writes that nodes make on their own, which appear in no client's history.

The origin holds one version of each path. So before a path gets a version of its own, a node writes the null version
again, unchanged, to have its body on the disks. It does the same before it changes the tags of an imported object.
Each such write makes a generation, as changing the tags of an object does.
"""

from collections import defaultdict
from collections.abc import Iterable

from checker.systems.amberio.existing import is_existing
from checker.systems.amberio.operations import ObjectOperation
from checker.systems.amberio.traced import TracedEvent, TracedResponses

CLIENT = "node"


def rewrites(served: TracedResponses, operations: Iterable[ObjectOperation]) -> list[ObjectOperation]:
    """Return a synthetic operation for each unchanged rewrite of an object that a node proposed on its own.

    Each is a "tag" of unknown outcome, so it can account for one generation with the same content as the previous one.
    """
    if not any(operation.versioned or is_existing(operation) for operation in operations):
        return []
    proposed: defaultdict[tuple[str, int], list[TracedEvent]] = defaultdict(list)
    for (path, _), proposal in served.proposals.items():
        if proposal.outcome == "applied":
            proposed[path, proposal.generation].append(proposal)
    sent = {(operation.path, operation.sent_id) for operation in operations if operation.is_write}
    return [
        ObjectOperation(
            client=CLIENT,
            op=number,
            kind="tag",
            path=path,
            invoke_us=0,
            return_us=None,
            outcome="unknown",
            write_id=proposal.write_id,
        )
        for number, ((path, generation), proposals) in enumerate(proposed.items(), start=1)
        for proposal in proposals
        if (path, proposal.write_id) not in sent
        and _changes_nothing(proposal)
        and any(_has_same_body(proposal, before) for before in proposed.get((path, generation - 1), ()))
    ]


def _changes_nothing(proposal: TracedEvent) -> bool:
    """Return whether a proposal is an unversioned put that is conditional on the preceding generation."""
    is_next = proposal.condition_generation == proposal.generation - 1
    return proposal.operation == "put" and not proposal.versioned and proposal.condition == "generation_is" and is_next


def _has_same_body(proposal: TracedEvent, before: TracedEvent) -> bool:
    size_bytes = before.size_bytes if before.operation == "put" else proposal.size_bytes  # only puts have a size
    return (proposal.etag, proposal.size_bytes) == (before.etag, size_bytes)
