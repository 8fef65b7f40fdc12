"""An archive in a real directory, which simulated nodes share. Their work on it takes virtual time like any other."""

import hashlib
import random
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from impl.archive.directory import DirectoryBucket
from impl.archive.interface import ALWAYS, ArchiveBucket, ArchivedObject, ObjectLabel
from impl.archive.tree import ArchiveTree
from impl.environment import RealDisk
from tracegen.backends.sim.loop import SimLoop
from tracegen.core.cluster import ExistingObject
from tracegen.systems.amberio.sim.environment import SimClock, SimRandom

HARNESS: Final = "harness"
PAGE: Final = 2


class DirectoryArchive:
    """Call `hold` first, and `close` last."""

    def __init__(self, root: Path, loop: SimLoop, seed: int) -> None:
        root.mkdir()
        self.root = root
        self._clock = SimClock(loop)
        self._random = SimRandom(random.Random(f"{seed}/directory"))
        self._trees: dict[str, ArchiveTree] = {}

    def access(self, name: str, was_there: bool) -> ArchiveBucket:
        """The archive for a new process of this node. The locks of its last one have ended with that."""
        if name in self._trees:
            self._trees[name].close()
        self._trees[name] = ArchiveTree(self.root, RealDisk(), self._random, was_there)
        return DirectoryBucket(self._trees[name], ThreadPoolExecutor(1), self._clock)

    async def hold(self, existing: Sequence[ExistingObject]) -> None:
        """Have these objects from the start."""
        bucket = self.access(HARNESS, was_there=False)
        for each in existing:
            digest = hashlib.sha256(each.body).hexdigest()
            await bucket.put_object(each.key, each.body, digest, ObjectLabel(each.content_type, {}), ALWAYS)

    def objects(self) -> dict[str, tuple[ArchivedObject, bytes]]:
        """All objects by key."""
        tree = self._trees[HARNESS]
        pages = [tree.page("", None, PAGE)]
        while pages[-1].next_token is not None:
            pages.append(tree.page("", pages[-1].next_token, PAGE))
        return {each.key: tree.read(each.key, 0, each.size_bytes + 1, None) for page in pages for each in page.objects}

    def close(self) -> None:
        """Release all locks."""
        for tree in self._trees.values():
            tree.close()
