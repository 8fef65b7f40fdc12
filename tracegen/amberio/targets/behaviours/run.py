"""The target `behaviours`, which replays TLC's behaviours on the server's code. Each spec is one scenario."""

from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import Final

from impl.base.errors import AmberioError
from tracegen.amberio.cluster.scripting import BrokenPromise
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.targets.behaviours import (
    access,
    bucket,
    catalog,
    copies,
    keyrotation,
    leases,
    lists,
    membership,
    mirror,
    outbox,
    quota,
    records,
    register,
    retention,
    sharing,
    versions,
)
from tracegen.amberio.targets.behaviours.adapter import Adapter, require_equal
from tracegen.amberio.targets.behaviours.walks import Behaviour, step_names, walk
from tracegen.amberio.targets.case import Case, RunResult, TargetScenario
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths

BEHAVIOURS: Final = 100
BEHAVIOURS_OF: Final = {
    "register": 300,
    "copies": 15,
    "lists": 24,
    "membership": 25,
    "mirror": 50,
    "records": 25,
    "retention": 60,
    "sharing": 25,
    "versions": 25,
}
"""The number of behaviours that each seed generates, by spec. Other specs get `BEHAVIOURS`."""
ADAPTERS: Final[Mapping[str, type[Adapter]]] = {
    "register": register.RegisterAdapter,
    "access": access.AccessAdapter,
    "bucket": bucket.BucketAdapter,
    "catalog": catalog.CatalogAdapter,
    "copies": copies.CopiesAdapter,
    "keyrotation": keyrotation.KeyRotationAdapter,
    "leases": leases.LeasesAdapter,
    "lists": lists.ListsAdapter,
    "membership": membership.MembershipAdapter,
    "mirror": mirror.MirrorAdapter,
    "outbox": outbox.OutboxAdapter,
    "quota": quota.QuotaAdapter,
    "records": records.RecordsAdapter,
    "retention": retention.RetentionAdapter,
    "sharing": sharing.SharingAdapter,
    "versions": versions.VersionsAdapter,
}
SCENARIOS: Final = {spec: TargetScenario(f"the code follows the spec `{spec}`", range(1, 4)) for spec in ADAPTERS}


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Generate behaviours of the spec that the case's scenario names, and drive the server's code through each.

    Raises:
        HarnessError: TLC failed, or the behaviours never take one of the spec's steps.
    """
    spec = str(case.scenario)
    behaviours = walk(spec, BEHAVIOURS_OF.get(spec, BEHAVIOURS), case.seed)
    return RunResult.of(
        mismatches(spec, behaviours), {"behaviours": len(behaviours), "steps": sum(map(len, behaviours))}
    )


def mismatches(spec: str, behaviours: Sequence[Behaviour]) -> list[str]:
    """Replay behaviours on the code, and describe the first difference from the spec in each one that has any.

    Raises:
        HarnessError: None of the behaviours takes one of the spec's steps, which would leave that step untested.
    """
    if missing := step_names(spec) - {step.action[0] for steps in behaviours for step in steps}:
        raise HarnessError(f"no behaviour of `{spec}` takes these steps: {', '.join(sorted(missing))}")
    return [found for number, steps in enumerate(behaviours, start=1) if (found := _follow(spec, number, steps))]


def _follow(spec: str, number: int, steps: Behaviour) -> str:
    with simulation(number) as sim, closing(ADAPTERS[spec](sim, *steps[0].action[1:])) as adapter:
        for level, (action, after) in enumerate(steps):
            try:
                if level:
                    adapter.take(action)
                require_equal("state", adapter.state(), after)
                require_equal("uncaught errors", sim.loop.errors, [])
            except (BrokenPromise, AmberioError) as mismatch:
                before = ", ".join(str(step.action) for step in steps[1:level])
                return f"behaviour {number}, step {level}, {action}: {mismatch}\nafter {before}"
    return ""
