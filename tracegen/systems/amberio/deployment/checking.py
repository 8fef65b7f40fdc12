"""Checks all parts of a run's traces (`traces.py`)."""

from checker.history.amberio import claims
from checker.verdict import Check, Verdict
from tracegen.core.run_paths import RunPaths
from tracegen.runner.checking import verify
from tracegen.systems.amberio.checking import check_run
from tracegen.systems.amberio.deployment.traces import earlier_parts
from tracegen.systems.amberio.reached import Reached


def check_parts(run_paths: RunPaths) -> tuple[Verdict, frozenset[Reached]]:
    """Return the verdict on a simulated run with its earlier parts, and what all their traces reached."""
    verdict, reached = check_run(run_paths)
    for earlier, its_reached in map(check_run, earlier_parts(run_paths)):
        verdict, reached = verdict.extended(*earlier.checks), reached | its_reached
    return verdict.extended(*_site_claims(run_paths)), reached


async def verify_parts(run_paths: RunPaths) -> Verdict:
    """Run `checker verify` on a run and on each of its earlier parts, and return the combined verdict."""
    verdict = await verify(run_paths)
    for part in earlier_parts(run_paths):
        verdict = verdict.extended(*(await verify(part)).checks)
    return verdict.extended(*_site_claims(run_paths))


def _site_claims(run_paths: RunPaths) -> list[Check]:
    """Compare each part with the one log of the origin, which outlasts the sites."""
    log = run_paths.root / claims.RESPONSES
    return [claims.check_site(part.traces, log) for part in (*earlier_parts(run_paths), run_paths)]
