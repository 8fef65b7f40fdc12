"""The configuration files of a run's nodes: all that the harness knows of the server besides its HTTP API."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import yaml

from impl.config.apis import is_loopback
from tracegen.amberio.model.steps import ACCOUNTS, ROOT
from tracegen.amberio.scenarios import codes
from tracegen.amberio.scenarios.scenario import ClusterShape

DRAIN_S: Final = 4.0  # how long a node may take to finish its requests when it is asked to stop
REQUEST_S: Final = 3.0
KEYS_FILE: Final = "keys.yaml"
ACCESS_KEYS: Final[Sequence[Mapping[str, Any]]] = [
    {"access_key_id": name, "secret": f"secret-of-{name}", "token": f"the-bearer-token-of-{name}", "root": name == ROOT}
    for name in (ROOT, *ACCOUNTS)
]
"""The entries of the keys file. Even nodes that serve anonymous clients require a key for the admin API."""

Sections = Mapping[str, Any]
"""A part of a node's configuration, as its YAML file has it."""
NO_SECTIONS: Final[Mapping[str, object]] = {}


@dataclass(frozen=True)
class NodeSite:
    """A node's address as the others reach it, and the paths of its disks and traces as the node sees them."""

    node: str
    host: str
    port: int
    disks: Sequence[str]
    traces: str
    bind_host: str = ""

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"


def disks_below(directory: str, count: int) -> list[str]:
    """Return the paths of a node's disks: the directory itself for one disk, or else its subdirectories 1, 2, ..."""
    return [directory] if count == 1 else [f"{directory}/{number}" for number in range(1, count + 1)]


def node_config(
    own: NodeSite,
    sites: Sequence[NodeSite],
    shape: ClusterShape,
    secret: str,
    *,
    routes: Mapping[str, str],
    origin: Mapping[str, object] = NO_SECTIONS,
) -> dict[str, object]:
    """Return the content of one node's configuration file.

    Args:
        own: The address and directories of this node.
        sites: The addresses and directories of all nodes, including this one.
        shape: The cluster's size and its replication and storage settings.
        secret: The cluster secret.
        routes: The addresses through which this node reaches peers in place of their own, by node name.
        origin: Additional top-level sections, about the origin or the cache.
    """
    nodes = [
        {
            "node_id": site.node,
            "bind_addr": f"{site.bind_host or site.host}:{site.port}",
            "advertise_addr": site.address,
            "rack": shape.rack_of(site.node),
            "disks": [{"path": path} for path in site.disks],
        }
        | ({} if site.node in shape.founders else {"added": True})
        for site in sites
    ]
    healing: dict[str, object] = {
        "enabled": shape.heal_every_s > 0,
        "every_s": shape.heal_every_s or 1.0,
        "tombstone_grace_s": shape.tombstones[0],
        "tombstones_every_s": shape.tombstones[1],
    }
    if shape.parts_grace_s:
        healing |= {"parts_every_s": shape.parts_every_s, "parts_grace_s": shape.parts_grace_s}
    config: dict[str, object] = {
        "initial_cluster": {
            "nodes": nodes,
            "replication": {"factor": shape.factor, "min_write_replicas": shape.min_write_replicas}
            | ({"total_slots": shape.slots} if shape.slots else {}),
        },
        "auth": {"cluster_secret": secret},
        "limits": {"lame_duck_s": 0, "drain_s": DRAIN_S, "request_s": REQUEST_S},
        "trace": {"enabled": True, "directory": own.traces},
        "logging": {"format": "json", "level": "info"},
        "s3": {"anonymous": True, "part_bytes_min": 1}
        | ({"credentials_file": KEYS_FILE} if shape.changes != "none" or shape.version or origin else {}),
        "native": {"anonymous": True},
        "monitoring": {"anonymous": ["healthz", "metrics"]},
        "healing": healing,
        "storage": {"engine": shape.engine},
        "routes": dict(routes),
    }
    if shape.version:
        config["initial_cluster_version"] = shape.version
    if shape.code != "none":
        config["bodies"] = codes.node_config(shape.code)
    return config | dict(origin)


def open_to_clients(sites: Sequence[NodeSite]) -> Sections:
    """Return the section that lets real nodes serve the run's anonymous clients, if these are on other machines."""
    is_local = all(is_loopback(site.bind_host or site.host) for site in sites)
    return NO_SECTIONS if is_local else {"access": {"anonymous_from_network": True}}


def merged(*trees: Sections) -> dict[str, Any]:
    """Return the recursive merge of nested settings. Where two have a value for the same key, the later one wins."""
    result: dict[str, Any] = {}
    for name, value in (item for tree in trees for item in tree.items()):
        result[name] = merged(result.get(name, {}), value) if isinstance(value, Mapping) else value
    return result


def write_config(file: Path, config: dict[str, object]) -> None:
    """Write a node's configuration, readable only by its owner: it contains the cluster's secret."""
    descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "w", encoding="utf-8") as opened:
        yaml.safe_dump(config, opened, sort_keys=False)
