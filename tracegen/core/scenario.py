"""A scenario: system, load, faults, duration and seed. `tracegen/runner/scenario_file.py` reads and writes it as TOML.

A system with tables of its own derives from `Scenario`, and reads them in `System.read_scenario`.
"""

from collections.abc import Iterator, Mapping
from dataclasses import KW_ONLY, asdict, dataclass, field
from pathlib import Path
from typing import Final, Self

from checker.errors import CannotCheck
from checker.trace import manifest as manifests
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import Capability, FaultSpec
from tracegen.core.reading import TableReader

DURATION_S_MAX: Final = 3600.0
OVERLAP_MAX: Final = 10


@dataclass(frozen=True)
class ClientLoad:
    """A scenario's table `[clients]`, which describes the load that a plug-in's `Client`s apply.

    Attributes:
        workload: A name from `System.workloads`, or "" for the first.
        model: The model that checks the history, or "" for the workload's own.
        count: The number of clients, or 0 for two at each node.
        rate_per_s: The number of operations per second that all clients together would reach if responses took no time.
        check_timeout_s: The time that the model gets to check the history.
    """

    workload: str = ""
    model: str = ""
    count: int = 0
    rate_per_s: float = 200.0
    check_timeout_s: float = 120.0
    operations_per_fault: int = 0
    """The number of operations that must end during a planned fault before it is healed. 0 means 50."""

    @classmethod
    def read(cls, reader: TableReader) -> Self:
        """Read the table `[clients]`. Invalid values and unknown keys are recorded in the reader, and not raised."""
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
    """A scenario's table `[rotation]`: faults that take turns, each once the system has recovered from the last.

    Attributes:
        faults: The names of the faults, as in `System.faults`.
        for_s: The approximate duration of each fault.
        files: The glob pattern of the files that faults may damage, or "" for `System.data_files`.
        overlap: The maximum number of faults that are active at once, not counting follow-ups.
        when: The kinds of trace events at which follow-up faults begin, ("any_event",) for all, or () for none.
    """

    faults: tuple[str, ...] = ()
    for_s: float = 2.0
    files: str = ""
    overlap: int = 1
    when: tuple[str, ...] = ()


@dataclass(frozen=True)
class Scenario:
    """The description of a run: its system, load, faults, duration and seed.

    Attributes:
        faults: The faults that are planned for certain times, and may overlap.
        rotation: The faults that take turns. A scenario cannot have both this and `faults`.
        system: The name or path of the plug-in.
        options: The values that override the plug-in's default options.
        nodes: The names of the nodes that the system has with these options.
        path: The file from which the scenario was read, if any.
        manifest_path: The manifest of the events that the system's nodes write on this machine, if any.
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
    manifest_path: Path | None = field(default=None, compare=False, repr=False)

    @property
    def waits_for_events(self) -> bool:
        """Whether any fault, planned or in the rotation, begins at a trace event."""
        return bool(self.rotation and self.rotation.when) or any(fault.is_at_event for fault in self.faults)

    @property
    def is_scripted(self) -> bool:
        """Whether the scenario lists each operation with its time, so that faults cannot wait for more load."""
        return False

    @property
    def origin_lifetime_s(self) -> float | None:
        """The time for which a request to the system's S3 origin stays valid, or None if there is no such origin."""
        return None

    def event_kinds(self) -> tuple[str, ...]:
        """Return the kinds of trace events that `when` may name, or () if the nodes' events cannot be followed."""
        try:
            return tuple(followable_manifest(self.manifest_path).kinds)
        except HarnessError:
            return ()

    def workload_needs(self) -> Mapping[str, Capability] | None:
        """Return the capabilities that a workload needs to inject its own faults, or None for an ordinary workload.

        Each key names the purpose for error messages, as in `{"delays": Capability.PROXIES}`. If the result is not
        None, the runner injects no faults, and the load lasts until the workload ends.
        """
        return None

    def tables(self) -> dict[str, object]:
        """Return the TOML keys and tables that describe the cluster and the load, for writing the scenario's file.

        A subclass overrides this to write what its `System.read_scenario` reads.
        """
        return {"clients": {name: value for name, value in asdict(self.clients).items() if value}}

    def unsupported_on(self, backend: str) -> Iterator[str]:
        """Yield a description of each feature of the scenario that the named backend does not support.

        The capabilities that faults need are checked elsewhere. By default, nothing is yielded.
        """
        yield from ()


def followable_manifest(path: Path | None) -> manifests.Manifest:
    """Read a system's manifest in order to follow its events during a run.

    Raises:
        HarnessError: There is no manifest, it is invalid, or its events are not written as they occur.
    """
    if path is None:
        raise HarnessError("a fault at a trace event needs a plug-in that starts its nodes and has a `manifest`")
    try:
        manifest = manifests.read(path)
    except CannotCheck as error:
        raise HarnessError(str(error)) from None
    if manifest.log and manifest.log.format == "otlp":
        raise HarnessError(f"{path}: a fault cannot wait for OTLP spans, which are exported late; log events as ndjson")
    if manifest.log and manifest.log.files.startswith("logs/"):
        raise HarnessError(
            f"{path}: a fault cannot wait for events of raw logs, which are read after the run; convert the lines "
            "with the plug-in's method `event`, and remove log.files"
        )
    return manifest
