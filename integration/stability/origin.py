"""The S3 origin of a recorded site: a moto server whose objects are saved and restored with their times and ETags."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Final

import msgspec
from moto.core.models import DEFAULT_ACCOUNT_ID
from moto.s3.models import s3_backends

from integration.stability.commits import Commit
from integration.support import moto_server
from integration.support.cluster import wait_until

BUCKETS: Final = ("default", "through", "back", "shared")
FIRST_PORT: Final = 7100
PORTS: Final = 800
PORT_WAIT_S: Final = 600


class SavedObject(msgspec.Struct, frozen=True):
    """An object at the origin. `headers` includes its user metadata, and its body is saved beside it."""

    bucket: str
    key: str
    etag: str
    modified: datetime
    headers: dict[str, str]
    tags: dict[str, str]
    checksum: dict[str, str | int | None]


def port_of(commit: Commit) -> int:
    """Return the port of a commit's origin. It is fixed, because a bucket's record names its origin's endpoint."""
    return FIRST_PORT + int(commit.name, 16) % PORTS


@contextmanager
def serving(port: int, objects: list[tuple[SavedObject, bytes]]) -> Iterator[moto_server.Moto]:
    """Serve the `BUCKETS` with the given objects. If another test is using the port, wait until that test ends."""
    wait_until(lambda: _is_free(port), f"the port {port} is in use", timeout_s=PORT_WAIT_S, every_s=0.5)
    backend = s3_backends[DEFAULT_ACCOUNT_ID]["aws"]
    with moto_server.running(port) as server:
        for bucket in BUCKETS:
            backend.create_bucket(bucket, "us-east-1")
        try:
            for saved, body in objects:
                key = backend.put_object(saved.bucket, saved.key, body, etag=saved.etag)
                key.set_metadata(saved.headers)
                key.last_modified = saved.modified
                vars(key).update(saved.checksum)
                backend.put_object_tagging(key, saved.tags)
            yield server
        finally:
            for bucket in BUCKETS:  # all moto servers of a process share their buckets
                for name in list(backend.get_bucket(bucket).keys):
                    backend.delete_object(bucket, name)
                backend.delete_bucket(bucket)


def contents() -> list[tuple[SavedObject, bytes]]:
    """Return all objects of the origin that is being served, each with its body."""
    backend = s3_backends[DEFAULT_ACCOUNT_ID]["aws"]
    found = []
    for bucket in BUCKETS:
        for name, key in sorted(backend.get_bucket(bucket).keys.items()):
            tags = backend.tagger.get_tag_dict_for_resource(key.arn)
            checksum = {field: value for field, value in vars(key).items() if field.startswith("checksum_")}
            etag = key.etag.strip('"')
            saved = SavedObject(bucket, name, etag, key.last_modified, dict(key.metadata), tags, checksum)
            found.append((saved, key.value))
    return found


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
