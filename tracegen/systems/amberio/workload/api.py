"""The interface of the APIs that clients can use, and the choice for a scenario."""

from typing import Protocol

from checker.history.amberio.operations import OperationKind
from tracegen.core.cluster import Cluster, Connection
from tracegen.systems.amberio.scenario import AmberioScenario
from tracegen.systems.amberio.workload.exchange import Read, Result, Write
from tracegen.systems.amberio.workload.native import Native
from tracegen.systems.amberio.workload.s3 import S3


class Api(Protocol):
    """One API from a client's point of view. Requests raise what a Connection does.

    - `delete_kind`: how the history records a delete of the current object: `mark` if it leaves a delete marker.
    - `is_versioned`: does each write make its own version?
    - `lists`: the kinds of listings among the final reads.
    - `is_id_traced`: do the nodes' traces have write ids as clients send them?
    """

    delete_kind: OperationKind
    is_versioned: bool
    is_id_traced: bool
    lists: tuple[OperationKind, ...]

    async def begin(self, cluster: Cluster) -> None:
        """Create what the load needs before any key is written."""

    async def begin_load(self, cluster: Cluster) -> None:
        """Change the settings that must differ during the load."""

    async def prepare(self, connection: Connection, write: Write, deadline_s: float) -> Write | Result:
        """Send a write's preliminary requests, which change nothing by themselves. Returns the Result of a refusal."""
        ...

    async def write(self, connection: Connection, write: Write, deadline_s: float) -> Result: ...

    async def read(self, connection: Connection, read: Read) -> Result: ...

    async def check_lists(self, connection: Connection, prefix: str, deadline_s: float) -> str:
        """An error in listings that the history cannot show, or "". Called when no client writes."""
        ...


def api_of(scenario: AmberioScenario) -> Api:
    """The API that a scenario's clients use."""
    if scenario.workload.api == "s3":
        return S3(scenario.bucket, scenario.workload.versioning)
    return Native()
