"""Actions on the machines of a cluster."""

import asyncio
from typing import Final

from tracegen.systems.amberio.sequences.actions.operator import Operator
from tracegen.systems.amberio.sequences.features import JOBS_EVERY_S

CLOCKS_EXCHANGED_S: Final = 1.5


async def pass_days(operator: Operator, days: int) -> None:
    """Wait until the nodes know each other's time, and their jobs have had the chance to do too much."""
    operator.deployment.pass_days(days)
    await asyncio.sleep(JOBS_EVERY_S + (CLOCKS_EXCHANGED_S if operator.state.nodes[1:] else 0))


async def restart_all(operator: Operator) -> None:
    await operator.restart(operator.state.nodes)
    await operator.call("admin:ReloadNode", node=operator.state.nodes[-1])
