"""Drives `Mirror`, `Directories` and `find_disks` through spec/handover/models/MirrorWalk.tla."""

import errno
from collections.abc import Callable, Collection
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from threading import Thread, current_thread
from typing import Final

from impl.base.errors import DiskFull, InternalError
from impl.base.model import Ballot, Register
from impl.config.cluster import DiskSettings, NodeSettings
from impl.config.schema import Address
from impl.node.startup.disks import directories_of
from impl.protocol.disks import DiskRecord, DiskTable
from impl.storage.engine import Batch, CorruptPages, Put
from impl.storage.keyvalue.engine import KeyValueEngine
from impl.storage.layout import DISK_TABLE
from impl.storage.memory import Dictionary, MemoryDisk, MemoryQuota
from impl.storage.multidisk.discovery import Label, find_disks, read_label
from impl.storage.multidisk.mirror import Mirror
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import MEMORY_BYTES, Action, Adapter, empty_database, require_equal
from tracegen.amberio.targets.behaviours.walks import LENGTH

PATHS: Final = {number: Path("/walk", str(number)) for number in (1, 2, 3)}
NODE: Final = NodeSettings("n1", Address("n1", 1), Address("n1", 1), "n1", tuple(map(DiskSettings, PATHS.values())))
DATABASE: Final = 1
_ERRORS: Final = {"Full": DiskFull, "Drop": CorruptPages, "Fail": InternalError}


class MirrorAdapter(Adapter):
    """The adapter that replays MirrorWalk.tla on the code that mirrors a database across a node's disks.

    The spec's commit number n adds a row whose path is n. The sequence numbers of disk tables are one higher in the
    code than in the spec.
    """

    def __init__(self, sim: Simulation) -> None:
        super().__init__(sim)
        self._disk = _SteppedDisk(MemoryQuota(MEMORY_BYTES))
        self._engines = {number: _SteppedEngine(number, empty_database()) for number in PATHS}
        records = tuple(DiskRecord(number, str(path), 1.0, tuple(PATHS)) for number, path in PATHS.items())
        for number, path in PATHS.items():
            self._disk.write(path / DISK_TABLE, Label(number, DiskTable("n1", records, (1,), sequence=1)).encoded())
        self._call = _BlockingCall(partial(self._start, PATHS))

    def take_action(self, action: Action) -> None:
        match action:
            case "Begin", number:
                self._begin(self._mirror.commit, Batch(puts=[Put(str(number), 0, Register(Ballot(number, "n1")))]))
            case "Apply" | "Undo" | "Align", disk:
                self._call.step(f"commit {disk}")
            case "Full" | "Drop" | "Fail" as name, disk, "writing":
                self._call.step(f"commit {disk}", _ERRORS[name]("injected"))
            case "Drop", disk, "idle":
                self._begin(self._mirror.keep_only, [each for each in self._mirror.copies if each.number != disk])
            case "Fail", disk, "idle":
                self._directories.fail(self._directories.by_number[disk], "injected")
                self._begin(self._mirror.record)
            case ("Acknowledge" | "Refuse" as name,):
                require_equal("the outcome", self._call.status, "done" if name == "Acknowledge" else "DiskFull")
            case "BeginCopy", disk:
                self._engines[disk] = _SteppedEngine(disk, empty_database(), is_partial=True)
                self._mirror.begin_copy(self._directories.by_number[disk], self._engines[disk])
            case "EndCopy", disk:
                self._begin(self._mirror.copy_page, "", LENGTH)
                self._engines[disk].is_partial = False
            case "Write", disk:
                self._call.step(f"table {disk}")
            case "Record", copies:
                require_equal("whether the call has ended", self._call.status in ("done", "DiskFull"), True)
                require_equal("the copies", {each.number for each in self._mirror.copies}, copies)
            case ("Crash",):
                self._call.kill()
            case "Start", present:
                self._begin(self._start, present)

    def state(self) -> dict[str, object]:
        whole = {number: engine.reopened() for number, engine in self._engines.items() if not engine.is_partial}
        rows = {(at, int(row.path)) for at, each in whole.items() for row in each.page("", LENGTH, with_bodies=False)}
        return {"rows": rows, "labels": tuple(map(self._label, PATHS.values()))}

    def close(self) -> None:
        self._call.kill()

    def _begin(self, function: Callable[..., object], *arguments: object) -> None:
        require_equal("whether the last call still runs", self._call.is_alive(), False)
        self._call = _BlockingCall(partial(function, *arguments))

    def _start(self, present: Collection[int]) -> None:
        found = find_disks(NODE, lambda path: self._disk if int(path.name) in present else _Missing(MemoryQuota(0)))
        directories = directories_of(NODE, found, lambda _: self._disk, lambda _: MemoryQuota(MEMORY_BYTES))
        directories.complete()
        self._engines = {number: engine.reopened() for number, engine in self._engines.items()}
        listed = directories.table.disk(DATABASE).copies
        copies = {each: self._engines[number] for number, each in directories.serving.items() if number in listed}
        self._directories = directories
        self._mirror = Mirror(DATABASE, PATHS[DATABASE], copies, directories, lambda path: 0)
        directories.supersede()
        self._mirror.record()

    def _label(self, path: Path) -> dict[str, object]:
        label = read_label(path, self._disk)
        assert label is not None, "a table is replaced atomically"
        table = label.table
        excluded = {disk.number for disk in table.disks if disk.excluded_at}
        return {"sequence": table.sequence - 1, "copies": set(table.disk(DATABASE).copies), "excluded": excluded}


class _BlockingCall(Thread):
    """A call of blocking code in a thread, which pauses before each operation as a `Process` does.

    The thread runs only while the adapter waits for it, so runs are deterministic.
    """

    def __init__(self, function: Callable[[], object]) -> None:
        super().__init__(daemon=True)
        self._function = function
        self._reached = SimpleQueue[tuple[str, bool]]()
        self._released = SimpleQueue[BaseException | None]()
        self.start()
        self._wait()

    def run(self) -> None:
        try:
            self._function()
            self._reached.put(("done", True))
        except (Exception, SystemExit) as error:
            self._reached.put((type(error).__name__, True))

    def step(self, operation: str, error: BaseException | None = None) -> None:
        """Release the next operation, or make it raise `error`, and wait until the call pauses again or ends.

        Raises:
            BrokenPromise: The next operation is not `operation`.
        """
        require_equal("the next operation", self.status, operation)
        self._released.put(error)
        self._wait()

    def kill(self) -> None:
        """End the call without any further operation."""
        while self.is_alive():
            self.step(self.status, SystemExit())

    @staticmethod
    def before(operation: str) -> None:
        """Wait until this operation of the current call is released."""
        call = current_thread()
        assert isinstance(call, _BlockingCall)
        call._reached.put((operation, False))
        if error := call._released.get():
            raise error

    def _wait(self) -> None:
        self.status, has_ended = self._reached.get()
        if has_ended:
            self.join()


class _SteppedEngine(KeyValueEngine):
    """The copy of the database on one disk, which pauses before each commit.

    While the copy is still being filled, `is_partial` is true and commits do not pause.
    """

    def __init__(self, disk: int, database: Dictionary, is_partial: bool = False) -> None:
        super().__init__(database)
        self._disk, self._database, self.is_partial = disk, database, is_partial

    def commit(self, batch: Batch) -> float:
        if not self.is_partial:
            _BlockingCall.before(f"commit {self._disk}")
        return super().commit(batch)

    def reopened(self) -> "_SteppedEngine":
        return _SteppedEngine(self._disk, self._database, self.is_partial)


class _SteppedDisk(MemoryDisk):
    def move(self, file: Path, to: Path) -> None:
        _BlockingCall.before(f"table {to.parent.name}")
        super().move(file, to)


class _Missing(MemoryDisk):
    def read(self, file: Path, span: range | None = None) -> bytes:
        raise OSError(errno.EIO, "the disk is missing")
