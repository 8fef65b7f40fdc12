"""Five typical jobs of an edge site, with their input, for the outage scenario and for `python -m ci.bench cache_jobs`.

Each job lists and reads its own folder of a bucket. It runs a real client in a new process, with the client's default
retries and without local files, so only the server can have cached anything.
"""

import hashlib
import io
import json
import random
import tempfile
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import pyarrow
import pyarrow.parquet

from integration.support.clients import engine, keys_of, rclone_environment, run, tool, tree

SAMPLE_BYTES: Final = 30_000
DOCUMENT_SIZES_BYTES: Final = (0, 2_000, 30_000, 200_000, 1_500_000)
FILES_PER_DAY: Final = 2

Result = Mapping[str, object]


class Target(NamedTuple):
    """A bucket of the S3 server at `host`, which includes the port, and an access key for the bucket."""

    host: str
    key_id: str
    secret: str
    bucket: str


@dataclass(frozen=True)
class Job:
    """A client's work on one folder of a bucket.

    Attributes:
        files: The bodies that the folder must hold, by their names within the folder.
        expected: The digest that `run` must return. It is computed from the input, without any S3 client or server.
    """

    name: str
    folder: str
    client: Callable[[Target, str], Result]
    files: Mapping[str, bytes]
    expected: str

    @property
    def objects(self) -> dict[str, bytes]:
        """The job's input, by key."""
        return {f"{self.folder}/{name}": body for name, body in self.files.items()}

    def run(self, target: Target) -> str:
        """Run the job, and return a digest of its result. Raise AssertionError if the client fails."""
        return _digest(self.client(target, self.folder))


def five_jobs(*, days: int, rows: int, documents: int, samples: int) -> list[Job]:
    """Return the five jobs, with input that depends only on the arguments.

    Args:
        days: The number of partitions in each of the two tables.
        rows: The number of rows in each Parquet file. A row takes about 60 bytes.
        documents: The number of files in each of the two trees that are copied.
        samples: The number of files that the training epoch reads.
    """
    rng = random.Random(1)
    sizes = DOCUMENT_SIZES_BYTES
    copied = {f"folder {number % 3}/{number}.bin": sizes[number % len(sizes)] for number in range(documents)}
    loaded = {f"{number:05}.jpg": SAMPLE_BYTES for number in range(samples)}
    return [
        Job("DuckDB", "sales", partial(_library, "query"), *_table(rng, days, rows)),
        Job("PyArrow", "orders", partial(_library, "scan"), *_table(rng, days, rows)),
        Job("aws s3 sync", "documents", partial(_download, _aws_down), *_files(rng, copied)),
        Job("rclone copy", "media", partial(_download, _rclone_down), *_files(rng, copied)),
        Job("training epoch", "samples", partial(_library, "epoch"), *_files(rng, loaded)),
    ]


def aws_sync(target: Target, source: str | Path, destination: str | Path) -> list[str]:
    """Run `aws s3 sync` between a directory and an `s3://` URL, and return its line for each transferred file."""
    keys = keys_of(AWS_ACCESS_KEY_ID=target.key_id, AWS_SECRET_ACCESS_KEY=target.secret, AWS_CONFIG_FILE="/dev/null")
    options = ("--endpoint-url", f"http://{target.host}", "--no-progress")
    return run(tool("aws"), "s3", "sync", source, destination, *options, env=keys).splitlines()


def _library(function: str, target: Target, folder: str) -> Result:
    return dict(engine(f"edge.{function}", "lakehouse", folder=folder, **target._asdict()))


def _download(copy: Callable[[Target, str, str], None], target: Target, folder: str) -> Result:
    with tempfile.TemporaryDirectory() as directory:
        copy(target, folder, directory)
        return tree(Path(directory))


def _aws_down(target: Target, folder: str, directory: str) -> None:
    aws_sync(target, f"s3://{target.bucket}/{folder}", directory)


def _rclone_down(target: Target, folder: str, directory: str) -> None:
    keys = {"RCLONE_CONFIG_S3_ACCESS_KEY_ID": target.key_id, "RCLONE_CONFIG_S3_SECRET_ACCESS_KEY": target.secret}
    environment = rclone_environment(f"http://{target.host}") | keys
    run(tool("rclone"), "copy", f"s3:{target.bucket}/{folder}", directory, env=environment)


def _table(rng: random.Random, days: int, rows: int) -> tuple[dict[str, bytes], str]:
    """Return Parquet files that are partitioned by day, and the digest of each day's sum of amounts."""
    files, sums = {}, Counter[str]()
    for number in range(days * FILES_PER_DAY):
        day, amounts = str(1 + number // FILES_PER_DAY), [rng.getrandbits(32) for _ in range(rows)]
        table = pyarrow.table({"amount": amounts, "note": [rng.randbytes(48) for _ in amounts]})
        pyarrow.parquet.write_table(table, file := io.BytesIO(), row_group_size=rows // 2)
        files[f"day={day}/part-{number}.parquet"] = file.getvalue()
        sums[day] += sum(amounts)
    return files, _digest(sums)


def _files(rng: random.Random, sizes_bytes: Mapping[str, int]) -> tuple[dict[str, bytes], str]:
    """Return random files with the given names and sizes, and the digest of their names and MD5s."""
    files = {name: rng.randbytes(size_bytes) for name, size_bytes in sizes_bytes.items()}
    return files, _digest({name: hashlib.md5(body).hexdigest() for name, body in files.items()})


def _digest(result: Result) -> str:
    return hashlib.sha256(json.dumps(result, sort_keys=True).encode()).hexdigest()
