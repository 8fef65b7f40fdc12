"""All nemeses by name, and what follows from their declarations: how `[[faults]]` is read, and what it needs."""

from collections.abc import Collection, Iterator
from dataclasses import fields
from typing import Any, Final, NamedTuple

from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import (
    GLOB_REMEDY,
    MOMENTS,
    NODES_FOR,
    SYMBOLIC_TARGETS,
    Capability,
    FaultSpec,
    Nemesis,
    is_data_glob,
)
from tracegen.core.reading import TableReader
from tracegen.core.scenario import DURATION_S_MAX, Scenario, followable_manifest
from tracegen.faults import clock, disk, files, membership, network, origin, process, upgrade

_ALL: Final[tuple[type[Nemesis[Any]], ...]] = (
    *network.NEMESES,
    *process.NEMESES,
    *disk.NEMESES,
    *files.NEMESES,
    *membership.NEMESES,
    *upgrade.NEMESES,
    *clock.NEMESES,
    *origin.NEMESES,
)
NEMESES: Final = {each.name: each for each in _ALL}
ORIGIN_NEMESES: Final = tuple(each.name for each in _ALL if each.needs is Capability.ORIGIN)
OF_LINKS: Final = tuple(each.name for each in _ALL if each.breaks_links)
FOR_PLUGINS: Final = tuple(each.name for each in _ALL if each.needs in (Capability.FILES, Capability.MEMBERSHIP))
"""The names of the faults that act through a plug-in's attributes and methods.

Amberio's scenarios have more specific means.
"""
OF_RELEASES: Final = tuple(each.name for each in _ALL if each.needs is Capability.RELEASES)
"""The names of the faults that need the previous release of the system."""
LOSES_COPIES: Final = frozenset(each.name for each in _ALL if each.loses_copies)
_PARAMETERS: Final = tuple(each for each in fields(FaultSpec) if each.metadata)


class Preset(NamedTuple):
    """A fault that needs no further parameters, as `System.faults` and a rotation name it."""

    nemesis: str
    target: str = "random"
    shape: str = "split"


_SPECIAL: Final = (
    Capability.ORIGIN,
    Capability.SIMULATION,
    Capability.MEMORY,
    Capability.RELEASES,
    Capability.VERSIONS,
)
PRESETS: Final = {
    each.name: Preset(each.name) for each in _ALL if each.needs not in _SPECIAL and not each.needs_layout
} | {
    "kill_all": Preset("kill", "all"),
    "power_cut_all": Preset("power_cut", "all"),
    "partition_halves": Preset("partition", "minority"),
    "partition_bridge": Preset("partition", shape="bridge"),
    "partition_ring": Preset("partition", "all", "ring"),
    "partition_all": Preset("partition", "all"),
}


def declaration(name: str) -> type[Nemesis[Any]]:
    """Return the nemesis class with this name.

    For any other name, such as that of a plug-in's own fault, return the base class `Nemesis` with its defaults.
    """
    return NEMESES.get(name, Nemesis)


def preset_of(spec: FaultSpec) -> str:
    """Return the name of the preset that narrows a fault's kind, such as "kill_all", or "" if there is none."""
    own = Preset(spec.nemesis, spec.target if spec.target in ("all", "minority") else "random", spec.shape)
    return next((name for name, preset in PRESETS.items() if preset == own and name != spec.nemesis), "")


def may_follow_up(name: str) -> bool:
    """Return whether a rotation may aim the preset with this name at the node that has logged an event.

    Faults that destroy data may not, because the system must get the time to restore its copies between two of them.
    """
    kind = declaration(name)
    return "when" in kind.parameters and not kind.loses_copies and kind.needs is not Capability.FILES


def needs_of(scenario: Scenario, own: Collection[str] = ()) -> dict[str, Capability]:
    """Return the backend capability that each of a scenario's faults and features needs, by its name.

    The plug-in's own faults, which `own` names, need nothing and are left out.
    """
    rotating = scenario.rotation.faults if scenario.rotation else ()
    names = [PRESETS[name].nemesis for name in rotating if name in PRESETS and name not in own]
    names += [fault.nemesis for fault in scenario.faults if fault.nemesis not in own]
    needs = {name: declaration(name).needs for name in sorted(names)}
    if any(fault.table == "log" for fault in scenario.faults):
        needs["a corrupt log"] = Capability.SIMULATION
    if any(fault.when == "mid_step" for fault in scenario.faults):
        needs["mid_step"] = Capability.SIMULATION
    return {**needs, **(scenario.workload_needs() or {})}


def read_fault(reader: TableReader, scenario: Scenario, own: Collection[str] = ()) -> FaultSpec:
    """Read and validate one entry of `[[faults]]`. Errors are recorded in the reader, and not raised.

    `own` has the names of the plug-in's own faults, which are allowed besides the built-in ones.
    """
    name = reader.choice("nemesis", None, (*NEMESES, *own))
    spec = FaultSpec(
        nemesis=name,
        at_s=reader.number("at_s", 1.0, 0.0, scenario.duration_s),
        for_s=reader.number("for_s", 1.0, 0.1, DURATION_S_MAX),
        jitter_s=reader.number("jitter_s", 0.0, 0.0, 60.0),
        target=reader.text("target", "random"),
        times=reader.integer("times", 1, 1, 100),
        every_s=reader.number("every_s", 0.0, 0.0, DURATION_S_MAX),
        follows_up=reader.flag("follows_up", default=False),
        **_read_parameters(reader, name, scenario),
    )
    for error in errors_in(spec, scenario):
        reader.error(*error)
    reader.finish()
    return spec


def errors_in(spec: FaultSpec, scenario: Scenario) -> Iterator[tuple[str, str, str]]:
    """Yield (key, what is wrong, remedy) for each setting of a fault that is invalid in this scenario."""
    nodes, lifetime_s, named = scenario.nodes, scenario.origin_lifetime_s, spec.target.split("+")
    if spec.target not in SYMBOLIC_TARGETS and (not set(named) <= set(nodes) or len(set(named)) < len(named)):
        allowed = ", ".join((*SYMBOLIC_TARGETS, *nodes))
        yield "target", f"is {spec.target!r}", f"use one of {allowed}, or several nodes as n1+n2"
    if len(nodes) < NODES_FOR[spec.shape]:
        yield "shape", f"is {spec.shape!r}", f"that takes {NODES_FOR[spec.shape]} nodes or more"
    if spec.shape == "ring" and spec.target != "all":
        yield "target", f"is {spec.target!r}", 'a ring includes all nodes: use target = "all"'
    if spec.target == "all" and not declaration(spec.nemesis).may_hit_all and not preset_of(spec):
        able = ", ".join(each.name for each in _ALL if each.may_hit_all or Preset(each.name, "all") in PRESETS.values())
        yield "target", "is 'all'", f"only {able} can hit all; name a node or use random"
    if spec.drop_share + spec.double_share + spec.overtake_share + spec.alter_share > 1:
        yield "drop_share", "is too much", "the shares of the frames of a mangled link add up to 1 at most"
    if spec.nemesis in ORIGIN_NEMESES and lifetime_s is None:
        yield "nemesis", f"is {spec.nemesis}", 'it breaks the connection to an S3 origin: set [origin] kind = "s3"'
    if "late_s" in declaration(spec.nemesis).parameters and lifetime_s is not None and spec.late_s >= lifetime_s:
        remedy = f"origin.request_lifetime_s is {lifetime_s:g}, and the origin refuses what is older: use less"
        yield "late_s", f"is {spec.late_s:g}", remedy
    if spec.follows_up and not spec.is_at_event:
        yield "follows_up", "is true", "a follow-up begins at a trace event: name one in `when`"
    if spec.times > 1 and spec.every_s < spec.for_s + 2 * spec.jitter_s:
        yield "every_s", f"is {spec.every_s:g}", "injections would overlap: use for_s + 2 jitter_s or more"
    if spec.ends_s > scenario.duration_s:
        yield "at_s", f"is {spec.at_s:g}", f"it may last until {spec.ends_s:g} s, the load {scenario.duration_s:g} s"


def fault_table(spec: FaultSpec) -> dict[str, object]:
    """Return a fault as an entry of `[[faults]]` for a scenario file, omitting defaults and unused parameters."""
    nemesis = declaration(spec.nemesis)
    return {
        each.name: getattr(spec, each.name)
        for each in fields(FaultSpec)
        if each not in _PARAMETERS or each.name in nemesis.parameters
        if each.name in ("target", *nemesis.defaults) or getattr(spec, each.name) != each.default
    }


def read_glob(reader: TableReader, key: str) -> str:
    """Return the glob pattern at this key, or "" if the key is missing.

    Record an error in the reader if the pattern is invalid or leaves the data directory.
    """
    pattern = reader.text(key) if reader.has(key) else ""
    if pattern and not is_data_glob(pattern):
        reader.error(key, f"is {pattern!r}", GLOB_REMEDY)
    return pattern


def _read_when(reader: TableReader, scenario: Scenario) -> str:
    word, kinds = reader.text("when"), scenario.event_kinds()
    if word in (*MOMENTS, *kinds):
        return word
    remedy = f"use one of {', '.join((*MOMENTS, *kinds))}"
    try:
        if not kinds:
            followable_manifest(scenario.manifest_path)
    except HarnessError as error:
        remedy = f"use at_once or mid_write; {error}"
    reader.error("when", f"is {word!r}", remedy)
    return FaultSpec.when


def _read_parameters(reader: TableReader, name: str, scenario: Scenario) -> dict[str, Any]:
    nemesis = declaration(name)
    values: dict[str, Any] = {}
    for parameter in _PARAMETERS:
        key = parameter.name
        if reader.has(key) and key not in nemesis.parameters:
            able = ", ".join(each.name for each in _ALL if key in each.parameters)
            reader.error(key, f"does nothing for {name}", f"leave it out; it is for {able}")
        match nemesis.defaults.get(key, parameter.default):
            case str() if "is_glob" in parameter.metadata:
                values[key] = read_glob(reader, key)
            case str(word) if key == "when" and reader.has(key):
                values[key] = _read_when(reader, scenario)
            case str(word):
                values[key] = reader.choice(key, word, parameter.metadata["choices"])
            case int(count):
                values[key] = reader.integer(key, count, *parameter.metadata["range"])
            case float(number):
                values[key] = reader.number(key, number, *parameter.metadata["range"])
    return values
