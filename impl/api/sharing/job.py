"""A question about a shared table as a job for a worker process (impl/workers/pool.py)."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from impl.api.http.exchange import Response
from impl.api.sharing.queries import Query, Question
from impl.services.catalog.files import Files
from impl.services.catalog.formats.file_io import BucketIO
from impl.services.catalog.formats.jobs import open_table
from impl.services.catalog.job_files import JobFiles
from impl.services.sharing.delta_log import DeltaLog
from impl.services.sharing.history import History
from impl.services.sharing.iceberg_log import IcebergLog
from impl.workers.child import blocking


class SharedFiles(JobFiles):
    """The host of the job. It also seals URLs and page tokens (see `Question`), as a worker has no keys."""

    def __init__(
        self,
        *directories: Files,
        url_of: Callable[[str], Awaitable[str]],
        token_of: Callable[[int, int], Awaitable[str]],
    ) -> None:
        super().__init__(*directories)
        self.url_of = url_of
        self.token_of = token_of


@dataclass(frozen=True)
class Job:
    """Calls a `method` of `Question` for the table in `directory`. A Delta table has no `metadata_file`."""

    method: Callable[[Question], Response]
    directory: str
    metadata_file: str
    asked: Query
    capabilities: dict[str, list[str]]
    expires_ms: int
    page: tuple[int | None, int]

    async def __call__(self, files: SharedFiles) -> Response:
        def url_of(location: str) -> str:
            return blocking(files.url_of(location))

        def token_of(version: int, offset: int) -> str:
            return blocking(files.token_of(version, offset))

        history = await self._history(files)
        return self.method(
            Question(history, self.asked, self.capabilities, url_of, token_of, self.expires_ms, *self.page)
        )

    async def _history(self, files: JobFiles) -> History:
        if self.metadata_file:
            return IcebergLog(await open_table(self.metadata_file, files))
        return DeltaLog(BucketIO(files), self.directory)
