"""`tracegen log-tier`: simulates the log-authoritative tier (backend/sim/log_tier), and crashes its engine."""

import gc
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
import typer

from checker.terminal import echo, echo_json
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.mutants import catalogue
from tracegen.search.seeds import parse_seeds
from tracegen.search.swarm.subsystems import try_seeds

if TYPE_CHECKING:
    from tracegen.systems.amberio.targets.log_tier.run import Outcome

MUTANTS: Final = {name: name for name in catalogue.names("log-tier")}


def log_tier_command(
    seeds: Annotated[str, typer.Option(help="Which runs: 7, or 1..1000.")] = "1..50",
    mutant: Annotated[
        str | None, typer.Option(help=f"Break the server, and stop at the first finding: {', '.join(MUTANTS)}.")
    ] = None,
    keep: Annotated[bool, typer.Option("--keep", help="Keep all runs, and not only those with findings.")] = False,
    runs: Annotated[Path, typer.Option(help="Where run directories are made.")] = Path("runs"),
    as_json: Annotated[bool, typer.Option("--json", help="Print the outcomes as JSON and nothing else.")] = False,
) -> None:
    """Simulate the log-authoritative tier under faults, and crash its engine and its log at every write.

    \b
    Example: tracegen log-tier --seeds 7 --keep
             checker verify runs/log-tier-7
             checker verify runs/log-tier-7/recovery.ndjson --manifest spec/logtiering/recovery.toml
    """
    mutants = [] if mutant is None else [MUTANTS.get(mutant, mutant)]
    try:
        catalogue.changes_of(mutants)
        outcomes = list(try_seeds("log-tier", try_seed, parse_seeds(seeds), mutants, runs, keep))
    except HarnessError as error:
        echo(f"tracegen: {error}", err=True)
        raise typer.Exit(2) from None
    failed = [each for each in outcomes if each.found]
    if as_json:
        echo_json(outcomes)
    else:
        counts = sum((Counter(each.counts) for each in outcomes), Counter[str]())
        for each in failed:
            echo(f"seed {each.seed}: {each.found[0]}")
        listed = ", ".join(f"{count:,} {name}" for name, count in sorted(counts.items()))
        echo(f"{len(outcomes):,} runs, {len(failed)} with findings: {listed}")
    raise typer.Exit(0 if bool(failed) == bool(mutants) else 1)


def try_seed(seed: int, run_paths: RunPaths) -> "Outcome":
    """The crash points of a short workload, and then, unless they show something, one simulated run."""
    from tracegen.systems.amberio.targets.crash.log_engine import try_crashes
    from tracegen.systems.amberio.targets.crash.log_recovery import trace_recoveries
    from tracegen.systems.amberio.targets.log_tier.run import Outcome, simulate

    gc.collect()
    states, found = try_crashes(seed)
    if found:
        run_paths.make()
    outcome = Outcome(seed, found, {}) if found else simulate(seed, run_paths)
    if not outcome.found:
        (run_paths.root / "recovery.ndjson").write_bytes(trace_recoveries(seed))
    return msgspec.structs.replace(outcome, counts={**outcome.counts, "crash states": states})
