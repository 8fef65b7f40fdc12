"""Plans a scenario's faults: which nodes they hit, and when, given a seed. Pure.

Each fault has its own random generator, seeded with the run's seed and the fault's position in the schedule. So adding
a fault at the end of a file does not change the others.
"""

import random
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any, Final

from tracegen.core.cluster import Link
from tracegen.core.nemesis import FaultSpec
from tracegen.core.scenario import Scenario
from tracegen.faults.events import WatchedEvent
from tracegen.faults.registry import NEMESES, OF_LINKS, PRESETS

PRESET_SKEW_MS: Final = 120_000.0
PRESET_DROP_SHARE: Final = 0.2
FOR_S_MIN: Final = 0.1
"""The shortest fault that a scenario file may have."""
ARMED_EARLY_S: Final = 3.0
"""The maximum time by which the repetition of a fault begins to wait before its event is expected."""
ORDER_MARGIN_S: Final = 0.05
"""The time that keeps a repeated follow-up behind the fault before it, even when both times are rounded."""


@dataclass(frozen=True)
class PlannedFault:
    """A single planned injection of a fault, with its targets, times and random seed.

    `nodes` is empty if the target is known only at run time, as the coordinator is.
    """

    name: str
    spec: FaultSpec
    nodes: tuple[str, ...]
    links: tuple[Link, ...]
    start_s: float
    end_s: float
    seed: str
    replaces_absent: bool = False
    """Whether this is a change of membership that deliberately targets a node out of service, to replace it."""


def plan(scenario: Scenario, seed: int) -> tuple[PlannedFault, ...]:
    """Return all injections of a scenario's `[[faults]]`, sorted by start. The seed decides targets and jitter."""
    nodes = scenario.nodes
    planned = [
        _injection(spec, place, turn, nodes, seed)
        for place, spec in enumerate(scenario.faults)
        for turn in range(spec.times)
    ]
    return tuple(sorted(planned, key=lambda fault: (fault.start_s, fault.name)))


def _injection(spec: FaultSpec, place: int, turn: int, nodes: tuple[str, ...], seed: int) -> PlannedFault:
    schedule = random.Random(f"{seed}/fault/{place}")
    offset = schedule.randrange(len(nodes))
    own_seed = f"{seed}/fault/{place}/{turn}"
    draw = random.Random(own_seed)
    start_s = max(0.0, spec.at_s + turn * spec.every_s + draw.uniform(-spec.jitter_s, spec.jitter_s))
    hit = targets(spec, nodes, draw, (offset + turn) % len(nodes))
    return PlannedFault(
        name=f"{spec.nemesis}-{place + 1}" + (f".{turn + 1}" if spec.times > 1 else ""),
        spec=spec,
        nodes=hit,
        links=links(spec, hit, nodes),
        start_s=start_s,
        end_s=start_s + spec.for_s,
        seed=own_seed,
    )


def as_injected(fault: PlannedFault, at_s: float, held_s: float) -> FaultSpec:
    """Return a `FaultSpec` that repeats one injection, which began at `at_s` and lasted for `held_s`.

    Drawn targets are replaced by the nodes' names. The target "coordinator" stays, because another run may elect
    another leader. So does the target "random" of a fault at an event, because another node may log the event.
    """
    spec = fault.spec
    stays = spec.target in ("all", "coordinator") or (spec.is_at_event and spec.target == "random")
    target = spec.target if stays else "+".join(fault.nodes)
    for_s = round(max(spec.for_s, held_s, FOR_S_MIN), 3)
    return replace(spec, at_s=round(at_s, 3), for_s=for_s, target=target, jitter_s=0.0, times=1, every_s=0.0)


def armed_early(injected: Iterable[tuple[FaultSpec, WatchedEvent | None]]) -> Iterator[FaultSpec]:
    """Yield the results of `as_injected` in order, each waiting for the kind of event that triggered it, if any.

    Such a fault is moved to an earlier time, so that it does not miss its event. All later faults are moved with it,
    because its wait will delay them again (`ElasticTimetable`).
    """
    moved_s = at_s = 0.0
    for spec, event in sorted(injected, key=lambda each: each[0].at_s):
        moved_s += min(ARMED_EARLY_S, event.waited_s - ORDER_MARGIN_S) if event else 0.0
        at_s = max(at_s, round(spec.at_s - moved_s, 3))
        yield replace(spec, at_s=at_s, when=event.kind if event else spec.when)


def draw_spec(preset: str, rng: random.Random, for_s: float, files: str = "") -> FaultSpec:
    """Return a fault of the named preset, with random parameters and a duration within 25% of `for_s`.

    `files` is the glob pattern for faults that damage a file.
    """
    name, target, shape = PRESETS[preset]
    drawn: dict[str, Any] = {
        "period_s": max(for_s / 5, 0.05),
        "how": rng.choice(("reset", "stall")),
        "direction": rng.choice(("out", "in")),
        "skew_ms": rng.choice((PRESET_SKEW_MS, -PRESET_SKEW_MS)),
        "free_bytes": 0,
        "drop_share": PRESET_DROP_SHARE,
        "files": files,
        **NEMESES[name].defaults,
    }
    parameters = {key: value for key, value in drawn.items() if key in NEMESES[name].parameters}
    return FaultSpec(name, 0.0, round(for_s * rng.uniform(0.75, 1.25), 2), target=target, shape=shape, **parameters)


def targets(spec: FaultSpec, nodes: tuple[str, ...], draw: random.Random, turn: int) -> tuple[str, ...]:
    """Resolve a fault's target to the names of nodes. Return () for "coordinator", which is found at run time.

    `turn` is the index of the node for the target "next".
    """
    match spec.target:
        case "random":
            return (draw.choice(nodes),)
        case "next":
            return (nodes[turn],)
        case "minority":
            return minority(nodes, draw)
        case "all":
            return nodes
        case "coordinator":
            return ()
        case some:
            return tuple(some.split("+"))


def minority(nodes: tuple[str, ...], draw: random.Random) -> tuple[str, ...]:
    """Return a random choice of as many nodes as still leaves a majority, but at least one node."""
    return tuple(sorted(draw.sample(nodes, max(1, (len(nodes) - 1) // 2))))


def links(spec: FaultSpec, hit: tuple[str, ...], nodes: tuple[str, ...]) -> tuple[Link, ...]:
    """Return the directed links that a fault on the nodes in `hit` affects, or () if it is no network fault.

    By default these are the links between `hit` and the rest of `nodes`, or all links if the target is "all". The
    fault's `shape` and `direction` change the selection.
    """
    if spec.nemesis not in OF_LINKS:
        return ()
    if spec.shape == "ring":
        apart = [(a, b) for at, a in enumerate(nodes) for b in nodes[at + 2 :] if (a, b) != (nodes[0], nodes[-1])]
        return tuple(apart) + tuple((b, a) for a, b in apart)
    if spec.shape == "bridge":
        others = [node for node in nodes if node not in hit]
        half = len(others) // 2
        across = [(a, b) for a in others[:half] for b in others[half:]]
        return tuple(across) + tuple((b, a) for a, b in across)
    if spec.target == "all":
        return tuple((a, b) for a in nodes for b in nodes if a != b)
    out = tuple((a, b) for a in nodes for b in nodes if a in hit and b not in hit)
    into = tuple((b, a) for a, b in out)
    if "direction" in NEMESES[spec.nemesis].parameters:
        return out if spec.direction == "out" else into
    return out + into
