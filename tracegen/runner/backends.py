"""Selects the backend of a run, and refuses a scenario that needs what the backend lacks."""

from collections.abc import Collection, Mapping
from typing import Final

from checker.support.progress import Notify
from tracegen.backends.cluster import RealCluster, RemoteCluster
from tracegen.backends.docker.cluster import DockerCluster, FilteredCluster, MachineCluster
from tracegen.backends.process import ProcessCluster
from tracegen.core.calling import call
from tracegen.core.errors import HarnessError
from tracegen.core.host import require_linux
from tracegen.core.nemesis import ANY_EVENT, NODES_FOR, Capability
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Scenario, followable_manifest
from tracegen.core.system import System
from tracegen.faults.registry import OF_LINKS, PRESETS, needs_of

BACKENDS: Final = {"process": "real processes", "docker": "containers", "sim": "simulated nodes"}
MEMBERS_MIN: Final = 3
"""The minimum number of nodes for the fault `membership`. With fewer, a removal leaves no majority."""
_LACKS: Final[Mapping[str, Collection[Capability]]] = {
    "process": ProcessCluster.lacks,
    "docker": MachineCluster.lacks,
    "sim": (Capability.MEMORY, Capability.PACKET_FILTER, Capability.FILES, Capability.MEMBERSHIP, Capability.RELEASES),
}


def default_backend(system: System) -> str:
    """Return "docker" if the plug-in has an image, and otherwise "process"."""
    return "process" if system.image is None else "docker"


def can_do(backend: str, scenario: Scenario) -> bool:
    """Return whether the named backend supports every fault and feature of the scenario."""
    return not _unsupported(backend, scenario)


def check_backend(name: str, scenario: Scenario | None = None, own_faults: Collection[str] = ()) -> None:
    """Verify that the named backend exists, and that it can run the scenario if one is given.

    The plug-in's own faults, which `own_faults` names, need no support from the backend.

    Raises:
        HarnessError: There is no such backend, or it lacks something that the scenario needs.
    """
    if name not in BACKENDS:
        raise HarnessError(f"--backend is {name!r}; use one of {', '.join(BACKENDS)}")
    if scenario is not None and (needed := ", ".join(_unsupported(name, scenario, own_faults))):
        able = [other for other in BACKENDS if can_do(other, scenario)]
        remedy = f"use --backend {' or '.join(able)}" if able else "no backend can do all of this"
        source = scenario.path.name or scenario.name
        raise HarnessError(f"{source} uses {needed}, which {BACKENDS[name]} do not support; {remedy}")


async def cluster_on(
    backend: str,
    system: System,
    scenario: Scenario,
    run_paths: RunPaths,
    *,
    keep: bool = False,
    notify: Notify = lambda _: None,
) -> RealCluster:
    """Configure the plug-in, and return an unstarted cluster of real nodes, equipped for the scenario's faults.

    If `keep` is true, the nodes' data is not deleted when the cluster stops.

    Raises:
        HarnessError: The backend or the plug-in does not support the scenario, or `System.configure` failed.
    """
    check_backend(backend, scenario, system.own_faults())
    await call(system.configure, scenario, backend, run_paths, notify, timeout_s=None)
    check_presets(system, scenario.rotation.faults if scenario.rotation else ())
    if scenario.waits_for_events:
        _check_events(system, scenario.rotation.when if scenario.rotation else ())
    needs = needs_of(scenario, system.own_faults())
    if needs and system.running_at:
        raise HarnessError(f"{min(needs)} needs nodes that the harness starts; give {system.name} a fault of its own")
    users = {capability: fault for fault, capability in needs.items()}
    if Capability.MEMBERSHIP in users and not system.has_membership_hooks:
        raise HarnessError(f"membership needs `remove_node`, `add_node` and `members`; give {system.name} all three")
    if Capability.MEMBERSHIP in users and len(system.nodes) < MEMBERS_MIN:
        raise HarnessError(f"membership needs {MEMBERS_MIN} nodes, and {system.name} has {len(system.nodes)}")
    step = users.get(Capability.RELEASES) or users.get(Capability.VERSIONS)
    if step and not system.harness_extension.upgrades:
        raise HarnessError(f"{step} is only for Amberio's own nodes; give {system.name} a fault of its own")
    if (proxied := users.get(Capability.PROXIES)) and (filtered := users.get(Capability.PACKET_FILTER)):
        raise HarnessError(f"{filtered} needs packet filters, and {proxied} needs proxies; give each a run of its own")
    return _cluster_class(backend, system, scenario)(system, run_paths, set(needs.values()), keep=keep)


def check_presets(system: System, names: Collection[str]) -> None:
    """Verify that each named fault exists and that the system has enough nodes for it, or raise `HarnessError`."""
    own = system.own_faults()
    for name in (name for name in names if name not in own):
        if (preset := PRESETS.get(name)) is None:
            raise HarnessError(f"there is no fault {name!r}; use some of {', '.join({**PRESETS, **own})}")
        count = len(system.nodes) + (len(system.helpers) if preset.shape == "split" else 0)
        least = max(NODES_FOR[preset.shape], 2 if preset.nemesis in OF_LINKS else 1)
        if count < least:
            raise HarnessError(f"{name} needs {least} nodes, and {system.name} has {count}")


def _check_events(system: System, kinds: Collection[str]) -> None:
    known = (*followable_manifest(system.manifest_path).kinds, ANY_EVENT)
    if unknown := [kind for kind in kinds if kind not in known]:
        raise HarnessError(f"the manifest of {system.name} has no event {unknown[0]!r}; use some of {', '.join(known)}")


def _cluster_class(backend: str, system: System, scenario: Scenario) -> type[RealCluster]:
    if system.running_at:
        return RemoteCluster
    require_linux("starting nodes")
    if backend == "process":
        return ProcessCluster
    if system.container.machine_image:
        return MachineCluster
    own, needs = system.own_faults(), needs_of(scenario, system.own_faults())
    named = (*(scenario.rotation.faults if scenario.rotation else ()), *(fault.nemesis for fault in scenario.faults))
    may_break_links = any(name in OF_LINKS for name in needs) or any(name in own for name in named)
    return FilteredCluster if may_break_links and Capability.PROXIES not in needs.values() else DockerCluster


def _unsupported(backend: str, scenario: Scenario, own_faults: Collection[str] = ()) -> list[str]:
    faults = [name for name, needs in needs_of(scenario, own_faults).items() if needs in _LACKS[backend]]
    if backend == "sim" and any(fault.follows_up for fault in scenario.faults):
        faults.append("follows_up")
    return [*faults, *scenario.unsupported_on(backend)]
