"""Clients that keep writing their own keys in a bucket, until the uplink fails under them."""

import itertools
import threading
from collections.abc import Mapping
from typing import Any, Final

from botocore.exceptions import BotoCoreError, ClientError

FOLDER: Final = "writers/"
KEYS: Final = 3


class Writer:
    """A client that puts, copies, uploads and deletes the keys of its own folder, one request at a time.

    Attributes:
        acknowledged: The ETag that each key has after its last acknowledged write. A deleted key is left out.
        unacknowledged: The key of the write that has failed, which may or may not have taken effect, or None.
        writes: The number of acknowledged writes.
    """

    def __init__(self, s3: Any, bucket: str, name: str) -> None:
        self.bucket = bucket
        self.folder = f"{FOLDER}{name}/"
        self.acknowledged: dict[str, str] = {}
        self.unacknowledged: str | None = None
        self.writes = 0
        self._s3 = s3

    def run(self, is_stopped: threading.Event) -> None:
        """Write until a request fails, or until `is_stopped` is set. This blocks."""
        source = f"{self.folder}source"
        keys = itertools.cycle(f"{self.folder}{number}" for number in range(KEYS))
        kinds = itertools.cycle(("copy", "put", "upload", "delete"))
        for key, kind in itertools.chain([(source, "put")], zip(keys, kinds, strict=True)):
            if is_stopped.is_set():
                return
            try:
                etag = self._write(kind, key, source)
            except (BotoCoreError, ClientError):
                self.unacknowledged = key
                return
            self.acknowledged.pop(key, None)
            self.acknowledged |= {key: etag} if etag else {}
            self.writes += 1

    def certain(self, etags: Mapping[str, str]) -> dict[str, str]:
        """Reduce a mapping from keys to ETags to this writer's keys, without the key of its failed write."""
        return {key: etag for key, etag in etags.items() if key.startswith(self.folder) and key != self.unacknowledged}

    def _write(self, kind: str, key: str, source: str) -> str:
        """Make one write, and return the key's new ETag, or "" if it was deleted."""
        s3, name, body = self._s3, {"Bucket": self.bucket, "Key": key}, f"write {self.writes} of {key}".encode()
        match kind:
            case "put":
                return str(s3.put_object(**name, Body=body)["ETag"])
            case "copy":
                return str(s3.copy_object(**name, CopySource=name | {"Key": source})["CopyObjectResult"]["ETag"])
            case "upload":
                name["UploadId"] = s3.create_multipart_upload(**name)["UploadId"]
                part = {"PartNumber": 1, "ETag": s3.upload_part(**name, PartNumber=1, Body=body)["ETag"]}
                return str(s3.complete_multipart_upload(**name, MultipartUpload={"Parts": [part]})["ETag"])
        s3.delete_object(**name)
        return ""
