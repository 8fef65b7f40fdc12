"""A scenario: system, load, faults, duration and seed. `tracegen/runner/scenario_file.py` reads and writes it as TOML.

A system with tables of its own derives from `Scenario`, and reads them in `System.read_scenario`.
"""

from collections.abc import Iterator, Mapping
from dataclasses import KW_ONLY, asdict, dataclass, field
from pathlib import Path
from typing import Final, Self

from tracegen.core.nemesis import Capability, FaultSpec
from tracegen.core.reading import TableReader

DURATION_S_MAX: Final = 3600.0
OVERLAP_MAX: Final = 10


@dataclass(frozen=True)
class ClientLoad:
    """The table `[clients]`: the load that a plug-in's own `Client`s apply. Empty values leave the choice to it."""

    workload: str = ""
    model: str = ""
    count: int = 0
    rate_per_s: float = 200.0
    check_timeout_s: float = 120.0
    operations_per_fault: int = 0
    """A planned fault lasts until this many operations have ended during it; by default, 50."""

    @classmethod
    def read(cls, reader: TableReader) -> Self:
        """The reader collects errors."""
        load = cls(
            workload=reader.text("workload") if reader.has("workload") else "",
            model=reader.text("model") if reader.has("model") else "",
            count=reader.integer("count", 0, 0, 500),
            rate_per_s=reader.number("rate_per_s", cls.rate_per_s, 1, 1e6),
            check_timeout_s=reader.number("check_timeout_s", cls.check_timeout_s, 1, 1e6),
            operations_per_fault=reader.integer("operations_per_fault", 0, 0, 1_000_000),
        )
        reader.finish()
        return load


@dataclass(frozen=True)
class Rotation:
    """The table `[rotation]`: these faults take turns, each for about `for_s`, once the system has recovered.

    `files` is the `FaultSpec.files` of each. Up to `overlap` faults are active at once.
    """

    faults: tuple[str, ...] = ()
    for_s: float = 2.0
    files: str = ""
    overlap: int = 1


@dataclass(frozen=True)
class Scenario:
    """It has either `faults`, which are planned for certain times and may overlap, or a `rotation`.

    `system` is a plug-in's name or path, and `options` override its defaults. `nodes` are those that it then has.
    """

    name: str
    description: str
    group: str = "more"
    duration_s: float = 20.0
    seed: int = 1
    _: KW_ONLY
    faults: tuple[FaultSpec, ...] = ()
    rotation: Rotation | None = None
    clients: ClientLoad = field(default_factory=ClientLoad)
    system: str = ""
    options: Mapping[str, str] = field(default_factory=dict)
    nodes: tuple[str, ...] = ()
    path: Path = Path()

    @property
    def is_scripted(self) -> bool:
        """Is each operation listed with its time? Then faults cannot wait for more load."""
        return False

    @property
    def origin_lifetime_s(self) -> float | None:
        """How long a request to the system's S3 origin stays valid; None if there is no such origin."""
        return None

    def event_kinds(self) -> tuple[str, ...]:
        """Return the kinds of trace events that a fault's `when` may name."""
        return ()

    def workload_needs(self) -> Mapping[str, Capability] | None:
        """If its workload injects the faults, and ends the load: what that needs of a backend, and for what."""
        return None

    def tables(self) -> dict[str, object]:
        """The keys and tables of its file that describe cluster and load."""
        return {"clients": {name: value for name, value in asdict(self.clients).items() if value}}

    def unsupported_on(self, backend: str) -> Iterator[str]:
        """What it needs that the backend lacks, besides the capabilities of its faults."""
        yield from ()
