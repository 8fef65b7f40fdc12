"""What the node sends to a worker process. Both import this module, so it imports little."""

from typing import TYPE_CHECKING

from impl.components.select.query import Ending, SelectJob

if TYPE_CHECKING:
    from impl.services.encryption.streams import Content


async def run_in_worker(job: SelectJob, content: "Content") -> tuple[Ending, bytes]:
    """How a query ended, and its result."""
    from impl.components.select.execution import run_on_object  # lazy import: the node does without the SQL parser

    return run_on_object(job, content)
