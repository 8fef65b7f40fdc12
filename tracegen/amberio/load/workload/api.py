"""The interface between the workload's clients and an API, and the choice of the API for a scenario."""

from typing import Protocol

from checker.systems.amberio.operations import OperationKind
from tracegen.amberio.load.workload.exchange import Read, Result, Write
from tracegen.amberio.load.workload.native import Native
from tracegen.amberio.load.workload.s3 import S3
from tracegen.amberio.scenarios.scenario import AmberioScenario
from tracegen.core.cluster import Cluster, Connection


class Api(Protocol):
    """An adapter that turns the workload's reads and writes into the requests of one API, such as S3.

    All clients of a run share one instance. The methods that take a connection do not retry or record anything. They
    return a refusal as a `Result`, and let the connection's `NotSent` and `Lost` propagate. `deadline_s` is the timeout
    of each request.

    Attributes:
        delete_kind: The history's kind for a delete of the current object: "mark" if it leaves a delete marker, and
            otherwise "delete".
        is_versioned: Whether each write currently creates a version of its own.
        is_id_traced: Whether the nodes' traces have write ids as clients send them.
        lists: The kinds of listings that the final reads include.
    """

    delete_kind: OperationKind
    is_versioned: bool
    is_id_traced: bool
    lists: tuple[OperationKind, ...]

    async def begin(self, cluster: Cluster) -> None:
        """Create whatever must exist before any key is written, such as the bucket."""

    async def begin_load(self, cluster: Cluster) -> None:
        """Apply the settings for the load, such as versioning, after any initial writes and before clients start."""

    async def prepare(self, connection: Connection, write: Write, deadline_s: float) -> Write | Result:
        """Send a write's preliminary requests, such as the parts of an upload. They must not change the object.

        Returns:
            The `Write` to pass to `write`, or a failed `Result` if the node refused a request.
        """
        ...

    async def write(self, connection: Connection, write: Write, deadline_s: float) -> Result:
        """Send a prepared write once, and return its result: ok, failed (no effect), or unknown.

        Raises:
            NotSent: The request was not sent, so it has no effect.
            Lost: No response arrived, so the write may or may not take effect.
        """

    async def read(self, connection: Connection, read: Read) -> Result:
        """Execute a get, or a listing with all its pages, and return its result. Finding no object counts as ok.

        Raises:
            NotSent: A request was not sent.
            Lost: No response arrived.
        """

    async def check_lists(self, connection: Connection, prefix: str, deadline_s: float) -> str:
        """Check the listings under `prefix` for errors that the history cannot show, and describe one or return "".

        This method is called only while no client writes.
        """
        ...


def api_of(scenario: AmberioScenario) -> Api:
    """Return a new adapter for the API that a scenario's clients use: S3 or the native API."""
    if scenario.workload.api == "s3":
        return S3(scenario.bucket, scenario.workload.versioning)
    return Native()
