"""Break a cluster on purpose, and record what happened for `checker`."""

from typing import Final

from checker.cli.program import Groups, program
from tracegen.cli.block import block_command
from tracegen.cli.clean import clean_command
from tracegen.cli.exit_codes import EXIT_CODES
from tracegen.cli.mutants import mutants_command
from tracegen.cli.run import demo_command, new_system_command, run_command
from tracegen.cli.s3 import s3_command
from tracegen.cli.scenarios import scenarios_command
from tracegen.cli.shrink import shrink_command
from tracegen.cli.sim import sim_command
from tracegen.cli.soak import replay_command, soak_command
from tracegen.core.errors import HarnessError

GROUPS: Final[Groups] = {
    "Run a scenario": {"demo": demo_command, "run": run_command, "scenarios": scenarios_command},
    "Search for bugs": {"sim": sim_command, "soak": soak_command, "mutants": mutants_command},
    "After a run": {"replay": replay_command, "shrink": shrink_command, "clean": clean_command},
    "Test other systems": {
        "s3": s3_command,
        "block": block_command,
        "new-system": new_system_command,
    },
}

app = program("tracegen", __doc__ or "", GROUPS, EXIT_CODES, (HarnessError,), "tracegen: {}".format)
