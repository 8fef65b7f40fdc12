"""The S3 Select job that the node sends to a worker process. Both import this module, so it imports little."""

from typing import TYPE_CHECKING

from impl.components.select.query import Ending, SelectJob

if TYPE_CHECKING:
    from impl.services.encryption.streams import Content


async def run_in_worker(job: SelectJob, content: "Content") -> tuple[Ending, bytes]:
    """Run an S3 Select query on an object, in a worker process. Return its outcome and its formatted result rows."""
    from impl.components.select.execution import run_on_object  # lazy import: the node does without the SQL parser

    return run_on_object(job, content)
