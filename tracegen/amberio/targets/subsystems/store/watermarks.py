"""Checks that the watermarks of a store's disks rise when they must, and only then (impl/storage/watermarks.py)."""

from collections import Counter
from pathlib import Path

from impl.storage.watermarks import known_watermarks
from tracegen.amberio.targets.subsystems.store.machine import OTHERS, StoreProcess


class WatermarkCalls:
    """A `WatermarkSchedule` that makes the watermarks of a store's disks due on demand, and checks how they rise.

    Attributes:
        rises: The number of times that each disk's watermark has risen, by directory.
    """

    def __init__(self, process: StoreProcess) -> None:
        self.rises: Counter[Path] = Counter()
        self._process = process
        self._model = process.model
        self._directories = {store.number: directory for directory, store in process.each.items()}
        self._due: dict[Path, int] = {}
        self._unmarked: set[Path] = set()
        process.store.watermarks.follow(self)

    def fall_due(self) -> None:
        """Make the watermark of every disk due to rise. The store must be idle."""
        self._due = {self._directories[disk]: mark for disk, mark in self._process.store.watermarks.own.items()}

    def is_due(self, disk: int) -> bool:
        return self._directories[disk] in self._due

    def has_risen(self, disk: int) -> None:
        directory, mark = self._directories[disk], self._process.store.watermarks.own[disk]
        self._model.expect(
            mark > self._due.pop(directory, 0), f"the watermark of disk {disk} has not risen, as is reported"
        )
        self._model.numbers.acknowledge([directory], "mark", mark)
        self._unmarked.discard(directory)
        self.rises[directory] += 1

    def committed(self, directory: Path, rises_before: int) -> None:
        """Record that a step on a disk was acknowledged, and check that the disk's watermark rose first if it was due.

        Args:
            rises_before: The number of times that the disk's watermark had risen when the step began.
        """
        self._model.expect(directory not in self._due, "a step is answered before a due watermark has risen")
        if rises_before == self.rises[directory]:
            self._unmarked.add(directory)

    async def keep(self) -> None:
        """Have the store persist new watermarks of other nodes, and check that its own due watermarks rise.

        A due watermark must rise if its disk has committed since the last rise. Otherwise, a rolled-back disk could
        lack that commit unnoticed.
        """
        numbers, process = self._model.numbers, self._process
        expected = self._unmarked & self._due.keys()
        known = {f"{node}/1": numbers.asked["mark", node] + 1 for node in OTHERS}
        for node in OTHERS:
            numbers.ask(("mark", node), known[f"{node}/1"])
        async with process.may_fail():
            await process.store.watermarks.persist(known)
            for node in OTHERS:
                numbers.acknowledge(process.serving, ("mark", node), known[f"{node}/1"])
            process.expect_kept("the watermarks of other nodes", lambda state: known_watermarks(state) == known)
            is_late = expected & self._due.keys() & set(process.serving)
            self._model.expect(
                not is_late, "the watermarks are kept, and one that was due after a commit has not risen"
            )

    async def stay_when_idle(self) -> None:
        """Check that the watermarks of an idle store rise at most once more, however often they fall due."""
        marks = []
        for _ in range(2):
            self.fall_due()
            await self.keep()
            marks.append(dict(self._process.store.watermarks.own))
        self._model.expect_equal("the watermarks of idle disks", marks[1], marks[0])

    def audit(self) -> None:
        numbers, process = self._model.numbers, self._process
        for disk, directory in self._directories.items():
            mark, least = process.store.watermarks.own[disk], numbers.least([directory], "mark")
            self._model.expect(mark >= least, f"the watermark of disk {disk} has fallen from {least} to {mark}")
            numbers.acknowledge([directory], "mark", mark)
        for node in OTHERS:
            mark, possible = (
                process.store.watermarks.known.get(f"{node}/1", 0),
                numbers.possible(process.each, ("mark", node)),
            )
            self._model.expect(mark in possible, f"it knows the watermark {mark} of {node}, and not one in {possible}")
