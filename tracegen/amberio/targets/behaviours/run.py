"""The target `behaviours`, which replays TLC's behaviours on the server's code. Each spec is one scenario."""

import itertools
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from typing import Final

from checker.behaviours import Behaviours, SpecStep, drive
from checker.errors import CannotCheck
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
from tracegen.amberio.targets.behaviours.walks import walk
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
    try:
        behaviours = walk(spec, BEHAVIOURS_OF.get(spec, BEHAVIOURS), case.seed)
        found = mismatches(spec, behaviours)
    except CannotCheck as error:
        raise HarnessError(str(error)) from None
    return RunResult.of(found, {"behaviours": len(behaviours.all), "steps": sum(map(len, behaviours.all))})


def mismatches(spec: str, behaviours: Behaviours) -> list[str]:
    """Replay behaviours on the code, and describe the shortest one after which it differs from the spec, if any.

    Raises:
        CannotCheck: The adapter does not fit the spec, or a step or a part of the state went untested.
    """
    seeds = itertools.count(1)

    @contextmanager
    def driver(*, step: SpecStep) -> Iterator[Adapter]:
        with simulation(next(seeds)) as sim, closing(ADAPTERS[spec](sim, *step.arguments)) as adapter:
            yield adapter
            require_equal("uncaught errors", sim.loop.errors, [])

    report = drive(behaviours, driver)
    if report.difference is None and any(report.gaps()):
        raise CannotCheck(str(report))
    return [str(report)] if report.difference else []
