"""Checks the registers of versions against their heads, in a cluster that has had time to flush (Versions.tla)."""

from collections.abc import Iterable, Iterator

from impl.base.model import VERSIONS_START, Ballot, Head, object_of, version_id_of, version_path
from impl.protocol.versions import due, is_in_register, is_too_large, position_in, position_of


def unflushed(accepted: Iterable[tuple[str, Ballot, Head]], versions_max: int) -> Iterator[str]:
    """Yield a message for each head with versions left to flush, and each version register that is leaked or missing.

    Whether a version that has entirely left its head should exist is not checked here, but by the clients.

    Args:
        accepted: The heads that all nodes have accepted, as tuples (path, ballot, head).
        versions_max: The number of versions that a head may keep.
    """
    newest = {path: head for path, _, head in sorted(accepted, key=lambda each: each[1])}
    for path, head in newest.items():
        if is_too_large(head, versions_max) or due(head, versions_max):
            yield f"the versions of {path} are not flushed"
        for version in (each for each in head.versions if each.is_indexed):
            if position_in(newest.get(version_path(path, version.id))) != position_of(head, version.id):
                yield f"version {version.id} of {path} has no register"
        if path.startswith(VERSIONS_START) and head.version_ids:
            owner, version_id = newest.get(object_of(path)), version_id_of(path)
            is_needed = owner and (version_id in owner.version_ids or is_in_register(owner, version_id))
            if head.marker or not is_needed:
                yield f"version {version_id} of {object_of(path)} is gone, and still has a register"
