"""Random fault steps, none of which loses data permanently.

Each fault begins within the next few requests, and lasts for some dozens of requests.
"""

from typing import Final

from tracegen.amberio.model.steps import Document
from tracegen.amberio.scenarios.generator.base import OF_ORIGINS
from tracegen.amberio.sequences.draws.draw import Draw, draws
from tracegen.core.nemesis import ANY_EVENT
from tracegen.faults.registry import NEMESES

_WITH_TRIGGERS: Final = ("kill", "power_cut", "pause", "restart", "partition")
_OF_ANY_CLUSTER: Final = (
    *_WITH_TRIGGERS,
    "one_way",
    "flap",
    "delay",
    "drop",
    "mangle",
    "slow_disk",
)
_OF_ORIGINS: Final = tuple(name for name in OF_ORIGINS if name != "origin_refuse")
"""The faults that clients see as an outage. The model does not predict which keys `origin_refuse` denies."""


def nemesis_of(name: str) -> str:
    """Return the name of the nemesis (fault injector) that executes the fault step `name`.

    For example, `default_origin_down` is executed by `origin_down`, on the default origin.
    """
    return name.removeprefix("default_")


def _declare(name: str, weight: float, feature: str) -> None:
    @draws(f"fault:{name}", weight=weight, feature=feature)
    def fault(draw: Draw) -> Document:
        nemesis, nodes = NEMESES[nemesis_of(name)], draw.state.nodes
        options = {
            "how": draw.pick("reset", "stall"),
            "direction": draw.pick("in", "out"),
            "period_s": 0.05,
            "when": draw.pick("at_once", "mid_write", "mid_write"),
            "free_bytes": 0,
            "late_s": 0.5,
        }
        if name in _WITH_TRIGGERS and draw.uses("triggers", 0.8):
            options["when"] = ANY_EVENT
        elif nemesis.breaks_links or name not in _WITH_TRIGGERS:
            del options["when"]
        return {
            "target": "all" if nemesis.may_hit_all and draw.maybe() else "+".join(draw.some(nodes, draw.pick(1, 2))),
            "at_s": round(draw.rng.uniform(0, 0.05), 4),
            "for_s": draw.pick(0.1, 0.2, 0.3, 0.5, 1.5),
            **{option: value for option, value in options.items() if option in nemesis.parameters},
        }


for _name in _OF_ANY_CLUSTER:
    _declare(_name, 1.0 if _name in ("kill", "power_cut") else 0.25, "faults")
_declare("disk_full", 3, "full_disks")
for _name in _OF_ORIGINS:
    _declare(f"default_{_name}", 0.3, "archive_faults")
    _declare(_name, 2, "origin_faults")
