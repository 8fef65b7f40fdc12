"""Makes random calls to the part store, one at a time, and checks which parts it stores, serves and deletes."""

import random
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal, cast

from impl.base.environment import Disk
from impl.base.errors import AmberioError, ChecksumMismatch, DigestMismatch, NeverWritten
from impl.storage.layout import MultiDiskLayout
from impl.storage.parts import PartStore, sha256
from impl.storage.slot_files import SlotFiles
from impl.storage.uses import Part
from tracegen.amberio.targets.subsystems.store.machine import StoreMachine, StoreProcess

SIZES: Final = (1, 2500, 3000, 5000)
State = Literal["missing", "whole", "corrupt", "unreadable"]
ERRORS: Final[dict[State, type[AmberioError]]] = {"missing": NeverWritten, "corrupt": ChecksumMismatch}


class PartModel:
    """The parts that a run uses, with the expected state of each on the disks.

    Attributes:
        last: The part of the call in progress, if any. After a kill, its state is unknown and is read from the disk.
    """

    def __init__(self, rng: random.Random) -> None:
        contents = [rng.randbytes(size_bytes) for size_bytes in SIZES]
        self.contents = {(number % 2, sha256([content])): content for number, content in enumerate(contents)}
        self.states: dict[Part, State] = dict.fromkeys(self.contents, "missing")
        self.last: Part | None = None

    def lose(self, is_lost: Callable[[int], bool]) -> None:
        """Mark as missing the parts of each slot for which `is_lost` returns true."""
        self.states |= {part: "missing" for part in self.states if is_lost(part[0])}


class _Shared:
    """A wrapper of a disk with hooks that imitate another thread.

    The hook `meanwhile` runs once, after the next read of a file. The hook `before_removal` runs before each removal.
    """

    def __init__(self, disk: Disk) -> None:
        self.meanwhile: Callable[[], object] | None = None
        self.before_removal: Callable[[], object] = lambda: None
        self._disk = disk

    def __getattr__(self, name: str) -> Any:
        return getattr(self._disk, name)

    def read(self, file: Path, span: range | None = None) -> bytes:
        content = self._disk.read(file, span)
        meanwhile, self.meanwhile = self.meanwhile, None
        if meanwhile is not None:
            meanwhile()
        return content

    def remove(self, file: Path) -> None:
        self.before_removal()
        self._disk.remove(file)


class PartCalls:
    """A generator of random calls to the part store of one incarnation, which checks the results against the model."""

    def __init__(self, machine: StoreMachine, process: StoreProcess, bodies: PartModel, rng: random.Random) -> None:
        self._machine = machine
        self._process = process
        self._model = process.model
        self._bodies = bodies
        self._states = bodies.states
        self._rng = rng
        self._layout = MultiDiskLayout(process.directories)
        self._disk = _Shared(process.bodies)
        self.store = PartStore(
            SlotFiles(
                self._layout,
                cast(Disk, self._disk),
                lambda slot: process.free_space.has_space_for_parts(process.directories[slot]),
            ),
            process.advanced,
        )
        self._disk.before_removal = lambda: self._model.expect(
            self.store.uses._lock.locked(), "a part is removed while another thread may find it, and rely on it"
        )
        self._holds: Counter[Part] = Counter()
        self._unused_since_s: dict[Part, float] = {}
        self._candidates: set[Part] = set()
        self._invalidated: set[Part] = set()
        """The parts whose last put failed. The store may treat them as missing until they are put again."""
        self._last_used: Part | None = None
        self._now_s = 0.0
        if bodies.last is not None:
            self._states[bodies.last] = self._on_disk(bodies.last)

    async def call(self) -> None:
        calls = (
            *(self._put, self._put, self._put, self._get, self._get, self._get_span, self._check, self._damage),
            *(self._hold, self._release, self._release, self._see, self._see, self._discard, self._evict),
            self._get_hot,
        )
        part = self._bodies.last = self._rng.choice(list(self._states))
        call = self._rng.choice(calls)
        try:
            await call(part)
        except AmberioError as error:
            if self._states[part] != "unreadable" or call not in (self._get, self._check):
                self._process.explain(error)
        self._bodies.last = self._disk.meanwhile = None
        self._model.counts["calls for parts"] += 1

    async def audit(self) -> None:
        """Compare the stored parts, their sizes and their holds with the model. The store must be idle."""
        contents, expect_equal = self._bodies.contents, self._model.expect_equal
        expect_equal("its parts", {part: self._on_disk(part) for part in contents}, self._states)
        stored = {part: len(contents[part]) for part, state in self._states.items() if state != "missing"}
        expect_equal("the sizes of its parts", await self.store.sizes((0, 1)), stored)
        for slot, digest in sorted(contents.keys() - self._invalidated):
            missing = [] if (slot, digest) in stored else [digest]
            expect_equal("which parts are missing", await self.store.missing(slot, [digest]), missing)
        expect_equal("how many parts are held", self.store.uses.held, len(+self._holds))
        if self._last_used is not None:
            expect_equal("the part used last", self.store.uses.oldest_first(contents)[-1], self._last_used)

    async def _put(self, part: Part) -> None:
        content = self._bodies.contents[part]
        with suppress(DigestMismatch):
            await self.store.put(*part, [content, b"more"])
            self._model.found.append("a part is stored with other bytes")
        self._used(part)
        self._disk.meanwhile = lambda: self.store.uses.remove_unused(part, lambda: self._disk.remove(self._file(part)))
        stored_bytes, is_invalidated = self.store.stored_bytes, part in self._invalidated
        self._invalidated.add(part)
        was_there = await self.store.put(*part, [content[:1], content[1:]], verified=self._rng.random() < 0.5)
        self._invalidated.remove(part)
        if was_there or not is_invalidated:
            self._model.expect_equal("whether a part was there", was_there, self._states[part] == "whole")
        more_bytes = 0 if was_there else len(content)
        self._model.expect_equal("the bytes stored", self.store.stored_bytes, stored_bytes + more_bytes)
        self._states[part] = "whole"

    async def _get(self, part: Part) -> None:
        content = self._bodies.contents[part]
        if self._states[part] == "corrupt" and not self._is_under_fault and self._rng.random() < 0.3:
            self._disk.meanwhile = lambda: self._store_again(part)
        if await self._is_read(part, self.store.get(*part), content):
            self._used(part)
            span = self._span(part)
            found = (await self.store.get_pieces(*part, [span]) or {}).get(span)
            if found is not None or not self._is_under_fault:
                self._model.expect_equal("a span of a part that was just read", found, content[span.start : span.stop])

    async def _get_span(self, part: Part) -> None:
        content = self._bodies.contents[part]
        expected = {span: content[span.start : span.stop] for span in (self._span(part), range(len(content)))}
        spans = list(expected)[: self._rng.randint(1, 2)]
        found = await self.store.get_pieces(*part, spans) or {}
        for span, piece in found.items():
            self._model.expect_equal("a span of a part", piece, expected[span])
            self._used(part)

    async def _get_hot(self, part: Part) -> None:
        content = self._bodies.contents[part]
        if (found := self.store.hot_piece(*part, range(len(content)))) is not None:
            self._model.expect_equal("a part in memory", found, content)
            self._model.expect(self._states[part] != "missing", "a part that is gone is read from memory")
            self._used(part)

    async def _check(self, part: Part) -> None:
        if self._states[part] == "missing":
            self._model.expect_equal("the size of a missing part", await self.store.check(*part), None)
        else:
            await self._is_read(part, self.store.check(*part), len(self._bodies.contents[part]))

    async def _is_read(self, part: Part, read: Awaitable[object], expected: object) -> bool:
        """Await a read of a part, check its result or error against the model, and return whether it succeeded.

        A part that the read finds corrupt counts as missing afterwards.
        """
        try:
            found = await read
        except (NeverWritten, ChecksumMismatch) as error:
            state = self._states[part]
            self._model.expect_equal(f"the error for a part that is {state}", type(error), ERRORS.get(state))
            self._states[part] = "missing"
            return False
        state = self._states[part]
        self._model.expect(found == expected and state == "whole", f"a part that is {state} is read as {found!r:.40}")
        return True

    async def _damage(self, part: Part) -> None:
        if self._states[part] != "whole" or self._machine.setup.engine == "memory":
            return
        file = self._machine.disks[self._process.directories[part[0]]].open(str(self._file(part)))
        self._states[part] = self._rng.choice(("corrupt", "corrupt", "unreadable"))
        if self._states[part] == "corrupt":
            file.content[self._rng.randrange(len(file.content))] ^= 1
        else:
            file.is_unreadable = True

    async def _hold(self, part: Part) -> None:
        self.store.hold(part[0], [part[1]])
        self._holds[part] += 1
        self._unused_since_s.pop(part, None)
        self._candidates.discard(part)

    async def _release(self, part: Part) -> None:
        if self._holds[part]:
            self.store.release(part[0], [part[1]])
            self._holds[part] -= 1

    async def _see(self, named: Part) -> None:
        """Imitate passes of the garbage collector and of the evictor that find all parts unused except `named`."""
        self._now_s += 1
        unused = [part for part in self._states if part != named]
        free = [part for part in unused if not self._holds[part]]
        self._unused_since_s = {part: self._unused_since_s.get(part, self._now_s) for part in free}
        since_s = self.store.uses.seen([named], unused, self._now_s)
        self._model.expect_equal("since when parts are unused", since_s, self._unused_since_s)
        self.store.uses.consider_evicting(unused)
        self._candidates = set(free)

    async def _discard(self, part: Part) -> None:
        self._deleted(part, await self.store.discard(*part), part in self._unused_since_s)

    async def _evict(self, part: Part) -> None:
        self._deleted(part, await self.store.evict(*part), part in self._candidates)
        self._candidates.discard(part)

    def _deleted(self, part: Part, is_deleted: bool, is_unused: bool) -> None:
        self._model.expect_equal("whether a part is deleted", is_deleted, is_unused and self._states[part] != "missing")
        if is_unused:
            self._states[part] = "missing"
            self._unused_since_s.pop(part, None)

    def _used(self, part: Part) -> None:
        self._unused_since_s.pop(part, None)
        self._candidates.discard(part)
        self._last_used = part

    def _store_again(self, part: Part) -> None:
        if not self._is_under_fault:
            self._process.bodies.write_durably(self._file(part), [self._bodies.contents[part]])
            self._states[part] = "whole"

    @property
    def _is_under_fault(self) -> bool:
        return bool(self._process.full or self._process.failing)

    def _span(self, part: Part) -> range:
        return range(*sorted(self._rng.sample(range(len(self._bodies.contents[part]) + 1), 2)))

    def _file(self, part: Part) -> Path:
        return self._layout.parts(part[0]) / part[1]

    def _on_disk(self, part: Part) -> State:
        try:
            return "whole" if self._process.bodies.read(self._file(part)) == self._bodies.contents[part] else "corrupt"
        except OSError as error:
            return "missing" if isinstance(error, FileNotFoundError) else "unreadable"
