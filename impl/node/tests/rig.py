"""A cluster for tests of a node's parts, in which every slot has the same replica set."""

from types import SimpleNamespace
from typing import Any, cast

import msgspec

from impl.base.environment import RealClock, RealRandom
from impl.base.model import ReplicaSet
from impl.cluster.clocks import Clocks
from impl.cluster.handshake import NodeIdentity
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.node.context import Fence, LoadMeter, NodeContext
from impl.node.limits import Timing
from impl.node.topology import Topology
from impl.server.config_file import settings_of
from impl.tracing.tracer import NoTrace

_NODE = {"node_id": "n1", "bind_addr": "127.0.0.1:8080", "disks": [{"path": "/unused"}]}
SETTINGS = settings_of(
    {"initial_cluster": {"nodes": [_NODE]}, "auth": {"cluster_secret": "a-secret-for-tests"}}, {}, ""
)


def seen_by(node_id: str, group: ReplicaSet, slots: int = 1) -> Topology:
    """Return a node's topology for a cluster in which every slot has the replicas `group`."""
    return Topology(NodeIdentity(node_id, 1, "c0ffee"), [*dict.fromkeys((*group.nodes, node_id))], [group] * slots)


def context_of(advanced: AdvancedSettings = ADVANCED_DEFAULTS, **parts: Any) -> NodeContext:
    """Return a partial `NodeContext` with the given components, and defaults for common ones such as the clock.

    Each component, for example `registers`, is also an attribute of the default `store`.
    """
    defaults = {
        "settings": msgspec.structs.replace(SETTINGS, advanced=advanced),
        "store": SimpleNamespace(**parts),
        "clock": RealClock(),
        "random": RealRandom(),
        "tracer": NoTrace(),
        "timing": Timing(),
        "fence": Fence(),
        "is_replica": lambda slot: True,
        "load": LoadMeter(RealClock()),
        "liveness": SimpleNamespace(by_preference=tuple, clocks=Clocks(parts.get("clock") or RealClock(), ())),
        "free_space": SimpleNamespace(full=()),
    }
    return cast(NodeContext, SimpleNamespace(**defaults | parts))
