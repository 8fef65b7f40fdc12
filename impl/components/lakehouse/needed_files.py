"""The jobs that list the files without which a table cannot be read. They run in workers, and need pyiceberg."""

import re

from impl.components.lakehouse.catalog.files import SCHEME, JobFiles
from impl.components.lakehouse.catalog.formats import scans
from impl.components.lakehouse.catalog.formats.file_io import BucketIO
from impl.components.lakehouse.catalog.formats.jobs import open_table
from impl.components.lakehouse.sharing.delta_log import DeltaLog


async def of_iceberg(file: str, files: JobFiles) -> set[str]:
    """Return the locations of the files that any snapshot in the metadata file `file` needs, with their statistics.

    Earlier metadata files are left out, because no reader needs them. The scheme s3a:// is returned as s3://.
    """
    table = await open_table(file, files)
    needed = scans.referenced(table) - {each.metadata_file for each in table.model.metadata_log}
    return {re.sub("^s3[an]://", SCHEME, location) for location in needed}


async def of_delta(directory: str, files: JobFiles) -> set[str]:
    """Return the locations of the data files of a Delta table's latest version. VACUUM deletes those of others."""
    log = DeltaLog(BucketIO(files), directory)
    return {action.fields["path"] for action in log.files(max(log.times_ms))}
