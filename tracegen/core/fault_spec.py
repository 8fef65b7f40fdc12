"""The faults that a scenario may ask for, and the rules for their fields. `nemesis/` injects them."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from tracegen.backends.archive.shape import ArchiveShape
from tracegen.core.reading import TableReader

MACHINE_NEMESES: Final = (
    "power_cut",
    "disk_full",
    "disk_error",
    "slow_disk",
    "bit_rot",
    "bad_sectors",
    "clock_jump",
    "clock_skew",
    "mangle",
    "half_open",
    "glitches",
)
"""Faults of a node's machine, which not every backend can inject (`backend/choice.py`)."""
CONTAINER_NEMESES: Final = ("memory_limit", "loss")
"""Faults that need a kernel which limits a node's memory and filters its packets."""
ARCHIVE_NEMESES: Final = (
    "archive_down",
    "archive_slow",
    "archive_throttle",
    "archive_lost_response",
    "archive_cut",
    "archive_late",
    "archive_refuse",
)
"""Faults between the nodes and their archive, which must be of kind s3."""
NEMESES: Final = (
    *("kill", "pause", "restart", "disk_lost", "disk_restored", "corrupt_rows"),
    *("partition", "one_way", "flap", "delay", "drop"),
    *MACHINE_NEMESES,
    *CONTAINER_NEMESES,
    *ARCHIVE_NEMESES,
)
LOSES_COPIES: Final = frozenset(("bit_rot", "bad_sectors", "disk_lost", "corrupt_rows"))
"""Faults that destroy a node's copies: if two of them hit different nodes, there may be no other copy."""
SYMBOLIC_TARGETS: Final = ("random", "next", "minority", "coordinator", "all")
DURATION_S_MAX: Final = 3600.0
SKEW_MS_MAX: Final = 24 * 3600 * 1000.0
# fields that apply only to some nemeses; the others refuse them, as they would have no effect
ONLY_FOR: Final = {
    "how": ("partition", "one_way", "flap", "archive_down"),
    "direction": ("one_way",),
    "shape": ("partition",),
    "delay_ms": ("delay", "slow_disk", "archive_slow", "glitches"),
    "delay_jitter_ms": ("delay", "slow_disk", "archive_slow"),
    "period_s": ("flap", "drop", "clock_skew", "glitches"),
    "when": ("kill", "pause", "restart", "power_cut", "disk_lost", "corrupt_rows", "disk_error"),
    "free_bytes": ("disk_full", "memory_limit"),
    "skew_ms": ("clock_jump", "clock_skew"),
    "drop_share": ("mangle", "loss"),
    "double_share": ("mangle",),
    "overtake_share": ("mangle",),
    "alter_share": ("mangle",),
    "share": ("archive_throttle", "archive_lost_response", "archive_cut", "archive_late", "archive_refuse"),
    "late_s": ("archive_late",),
    "slows": ("slow_disk",),
    "table": ("corrupt_rows",),
}
NODES_FOR: Final = {"split": 1, "bridge": 3, "ring": 4}
"""The shapes of a partition, with the least number of nodes that each needs."""
FOR_ALL: Final = (
    *("delay", "drop", "loss", "slow_disk", "clock_jump", "clock_skew", "mangle", "half_open", "glitches"),
    *ARCHIVE_NEMESES,
)


@dataclass(frozen=True)
class FaultSpec:
    """An entry of the fault schedule: `times` injections, `every_s` apart, each shifted by up to `jitter_s` either way.

    - `target`: a node id, several ("n1+n2"), random, next (the nodes in rotation), minority, coordinator (the preferred
      replica of the hottest key), or all (see FOR_ALL).
    - `shape`, for a partition: `split` separates the nodes hit from the others. With `bridge`, the nodes hit reach both
      halves of the others, which do not reach each other. In a `ring` of all nodes, each reaches only its two
      neighbours.
    - `how`: `reset` breaks connections, `stall` holds bytes back without notice.
    - `when`: with mid_write, the fault waits for a client's write to the target, and strikes while it is in progress.
      With mid_step, it waits up to a second for a drawn place in the server's code; only in the simulator.
    - `period_s` and `delay_ms`, for glitches: how often each place in the code is hit, and for how long at most.
    - `free_bytes`: the space left on a full disk, or the memory left.
    - `skew_ms`: the error of a clock, in either direction.
    - `drop_share` and the like: shares of the frames on a mangled link, or of packets.
    - `share`: the share of requests to the archive that are hit, or of keys that it refuses.
    - `late_s`: how long after it was sent a late request to the archive may arrive.
    - `slows`: the operations that take longer on a slow disk: all, or only syncs.
    - `table`: where bits flip: in some registers, their root page, the events that the node's trace may still lack, or
      SQLite's log; that only in the simulator.
    """

    nemesis: str
    at_s: float
    for_s: float
    jitter_s: float = 0.0
    target: str = "random"
    times: int = 1
    every_s: float = 0.0
    how: str = "reset"
    direction: str = "out"
    shape: str = "split"
    delay_ms: float = 100.0
    delay_jitter_ms: float = 20.0
    period_s: float = 0.4
    when: str = "at_once"
    free_bytes: int = 20_000
    skew_ms: float = 60_000.0
    drop_share: float = 0.05
    double_share: float = 0.1
    overtake_share: float = 0.1
    alter_share: float = 0.0
    share: float = 0.5
    late_s: float = 2.0
    slows: str = "all"
    table: str = "registers"

    @property
    def ends_s(self) -> float:
        """The latest time at which the last injection can end, in seconds."""
        return self.at_s + (self.times - 1) * self.every_s + self.jitter_s + self.for_s


def read_fault(reader: TableReader, nodes: Sequence[str], archive: ArchiveShape, duration_s: float) -> FaultSpec:
    """Read one entry of `[[faults]]`. The reader collects errors."""
    nemesis = reader.choice("nemesis", None, NEMESES)
    if nemesis in ARCHIVE_NEMESES and archive.kind != "s3":
        reader.fault("nemesis", f"is {nemesis}", 'it breaks the connection to an S3 archive: set [archive] kind = "s3"')
    for key, nemeses in ONLY_FOR.items():
        if reader.has(key) and nemesis not in nemeses:
            reader.fault(key, f"does nothing for {nemesis}", f"leave it out; it is for {', '.join(nemeses)}")
    spec = FaultSpec(
        nemesis=nemesis,
        at_s=reader.number("at_s", 1.0, 0.0, duration_s),
        for_s=reader.number("for_s", 1.0, 0.1, DURATION_S_MAX),
        jitter_s=reader.number("jitter_s", 0.0, 0.0, 60.0),
        target=_target(reader, nodes),
        times=reader.integer("times", 1, 1, 100),
        every_s=reader.number("every_s", 0.0, 0.0, DURATION_S_MAX),
        how=reader.choice("how", "stall" if nemesis == "one_way" else "reset", ("reset", "stall")),
        direction=reader.choice("direction", "out", ("out", "in")),
        shape=reader.choice("shape", "split", tuple(NODES_FOR)),
        delay_ms=reader.number("delay_ms", 100.0, 1.0, 10_000),
        delay_jitter_ms=reader.number("delay_jitter_ms", 20.0, 0.0, 10_000),
        period_s=reader.number("period_s", 0.4, 0.05, 60.0),
        when=reader.choice("when", "at_once", ("at_once", "mid_write", "mid_step")),
        free_bytes=reader.integer("free_bytes", 20_000, 0, 2**40),
        skew_ms=reader.number("skew_ms", 60_000.0, -SKEW_MS_MAX, SKEW_MS_MAX),
        drop_share=reader.number("drop_share", 0.05, 0.0, 1.0),
        double_share=reader.number("double_share", 0.1, 0.0, 1.0),
        overtake_share=reader.number("overtake_share", 0.1, 0.0, 1.0),
        alter_share=reader.number("alter_share", 0.0, 0.0, 1.0),
        share=reader.number("share", 0.5, 0.01, 1.0),
        late_s=reader.number("late_s", 2.0, 0.05, 60.0),
        slows=reader.choice("slows", "all", ("all", "syncs")),
        table=reader.choice("table", "registers", ("registers", "registers_root", "events", "log")),
    )
    if len(nodes) < NODES_FOR[spec.shape]:
        reader.fault("shape", f"is {spec.shape!r}", f"that takes {NODES_FOR[spec.shape]} nodes or more")
    if spec.shape == "ring" and spec.target != "all":
        reader.fault("target", f"is {spec.target!r}", 'a ring is of all nodes: use target = "all"')
    if spec.target == "all" and nemesis not in FOR_ALL and spec.shape != "ring":
        reader.fault("target", "is 'all'", f"only {', '.join(FOR_ALL)} can hit all; name a node or use random")
    if spec.drop_share + spec.double_share + spec.overtake_share + spec.alter_share > 1:
        reader.fault("drop_share", "is too much", "the shares of the frames of a mangled link add up to 1 at most")
    if nemesis == "archive_late" and spec.late_s >= archive.request_lifetime_s:
        lifetime_s = archive.request_lifetime_s
        remedy = f"archive.request_lifetime_s is {lifetime_s:g}, and the archive refuses what is older: use less"
        reader.fault("late_s", f"is {spec.late_s:g}", remedy)
    if spec.times > 1 and spec.every_s < spec.for_s + 2 * spec.jitter_s:
        reader.fault("every_s", f"is {spec.every_s:g}", "injections would overlap: use for_s + 2 jitter_s or more")
    if spec.ends_s > duration_s:
        reader.fault("at_s", f"is {spec.at_s:g}", f"it may last until {spec.ends_s:g} s, the load {duration_s:g} s")
    reader.finish()
    return spec


def _target(reader: TableReader, nodes: Sequence[str]) -> str:
    target = reader.text("target", "random")
    some = target.split("+")
    if target not in SYMBOLIC_TARGETS and (not set(some) <= set(nodes) or len(set(some)) < len(some)):
        allowed = ", ".join((*SYMBOLIC_TARGETS, *nodes))
        reader.fault("target", f"is {target!r}", f"use one of {allowed}, or several nodes as n1+n2")
        return "random"
    return target
