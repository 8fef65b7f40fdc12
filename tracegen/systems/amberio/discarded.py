"""Checks that no node gives up a disk in good order: that costs a replica, and a cluster that does it loses all it has.

To begin a new life is always allowed by the protocol, so the replay of traces cannot show this.
"""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from checker.history import Fault

TAKES_DISKS: Final = frozenset(("disk_lost", "disk_restored", "disk_error", "corrupt_rows"))
"""Faults after which a node may have to do without what its disk held."""
ENDS_PROCESSES: Final = frozenset(("kill", "restart", "power_cut"))
"""Faults that take all of a node whose engine is `memory`."""
_LOSES: Final = re.compile(rb'"event": ?"Lose"')


def discarded(traces: Path, injections: Sequence[Fault], engine: str = "sqlite") -> list[str]:
    """One line for each node that began a new life, although no fault had taken its disk."""
    taking = TAKES_DISKS | ENDS_PROCESSES if engine == "memory" else TAKES_DISKS
    hit = {node for injection in injections if injection.kind in taking for node in injection.nodes}
    gave_up = {file.stem.rpartition(".")[0] for file in traces.glob("*.ndjson") if _LOSES.search(file.read_bytes())}
    return [f"{node} gave up what its disk held, though no fault had taken it" for node in sorted(gave_up - hit)]
