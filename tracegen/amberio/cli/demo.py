"""`tracegen demo`: runs and checks the scenario that introduces the harness."""

from checker.cli.options import Verbose
from tracegen.cli.options import RUNS, Backend, Keep, Runs, Seed
from tracegen.cli.run import run_command


def demo_command(
    backend: Backend = "process", seed: Seed = None, runs: Runs = RUNS, keep: Keep = False, is_verbose: Verbose = False
) -> None:
    """Break a three-node cluster, and have TLC check the run.

    Example: tracegen demo
    """
    run_command("demo", backend=backend, seed=seed, runs=runs, keep=keep, is_verbose=is_verbose)
