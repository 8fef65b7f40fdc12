"""The client applications that keep the cluster under load during `make week`.

Each application has its own IAM user and a bounded set of objects. It counts its operations and errors, and reports an
anomaly for any response that contradicts an acknowledged write.
"""

import hashlib
import os
import random
import shutil
import subprocess
import threading
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from subprocess import PIPE, STDOUT
from typing import Any

from botocore.credentials import Credentials
from botocore.exceptions import BotoCoreError, ClientError

from integration.support.clients import large_file, plant, rclone_environment, tree
from integration.support.cluster import boto_client

TIMEOUT_S = 60
ABSENT = "absent"


class Ledger:
    """The values that each key may hold, as deduced from the responses to the key's only writer.

    A value is the MD5 of a body, or `ABSENT`.
    """

    def __init__(self) -> None:
        self._possible: defaultdict[str, set[str]] = defaultdict(lambda: {ABSENT})

    def sent(self, key: str, value: str) -> None:
        """Add `value` to a key's possible values, because a write or delete may take effect even if it fails."""
        self._possible[key].add(value)

    def acknowledged(self, key: str, value: str) -> None:
        self._possible[key] = {value}

    def wrong_read(self, key: str, value: str) -> list[str]:
        """Return a list with one error message if the key cannot hold `value`, or an empty list if it can."""
        return [] if value in self._possible[key] else [f"{key} is {value}, not {' or '.join(self._possible[key])}"]

    def wrong_list(self, listed: Iterable[str]) -> list[str]:
        """Return an error message for each key that a complete listing of the bucket wrongly omits or includes."""
        keys = set(listed)
        lost = [f"{key} is not listed" for key, its in self._possible.items() if ABSENT not in its and key not in keys]
        return lost + [f"{key} is listed" for key in keys if self._possible[key] == {ABSENT}]


@dataclass(frozen=True)
class Access:
    """A client's connection settings: the cluster's URL, a file of trusted CA certificates, and an access key."""

    url: str
    trusted: Path
    key: Credentials


class Failed(Exception):
    """A client's operation failed. The first argument is the kind of error, under which the failure is counted."""


class Client:
    """The base class of an application that calls `work` repeatedly in a thread, with pauses of `pause_s`.

    A subclass implements `work`, which performs one operation, and `verify`, which reads back its data. Both raise
    `Failed` if a request fails, and append to `anomalies` if they get wrong data. They never run concurrently.
    """

    pause_s: float

    def __init__(self, user: str, bucket: str, home: Path) -> None:
        self.user, self.bucket, self.home = user, bucket, home
        self.name = type(self).__name__.lower()
        self.operations = 0
        self.errors = Counter[str]()
        self.anomalies: list[str] = []
        self._between_operations = threading.Lock()
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._repeat, daemon=True)
        self._process: subprocess.Popen[str] | None = None
        home.mkdir(parents=True)

    def use(self, access: Access) -> None:
        """Switch to new connection settings once the current operation has ended. The first call starts the client."""
        with self._between_operations:
            self.access = access
            self.connect()
        if self._thread.ident is None:
            self._thread.start()

    def stop(self) -> None:
        """Tell the client to start no further operations, without waiting for the current one."""
        self._is_over.set()

    def kill(self) -> None:
        """Stop the client, and kill the external program that it is running, if any."""
        self.stop()
        if self._process is not None:
            self._process.kill()

    def wait(self) -> None:
        """Wait until the operation in progress, if any, has ended."""
        with self._between_operations:
            pass

    def audit(self) -> None:
        """Read back all acknowledged data, and add any mismatch to `anomalies`.

        Raises:
            Failed: A request failed.
        """
        with self._between_operations:
            self.verify()

    def connect(self) -> None:
        """Set up the connection after `access` has changed. By default, this does nothing."""

    def work(self) -> None:
        raise NotImplementedError

    def verify(self) -> None:
        raise NotImplementedError

    def _repeat(self) -> None:
        while not self._is_over.is_set():
            with self._between_operations:
                try:
                    self.work()
                    self.operations += 1
                except Failed as error:
                    self.errors[error.args[0]] += 1
                    with (self.home / "errors").open("a") as log:
                        print(*error.args, file=log)
                except Exception as error:  # or the load would end unnoticed
                    self.anomalies.append(f"the client has crashed: {error!r}")
                    raise
            self._is_over.wait(self.pause_s)

    def _run(self, *command: str | Path, **environment: str) -> None:
        environment["PATH"] = os.environ["PATH"]
        with subprocess.Popen(
            command, env=environment, cwd=self.home, stdout=PIPE, stderr=STDOUT, text=True
        ) as process:
            self._process = process
            try:
                output, _ = process.communicate(timeout=TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                raise Failed("timeout", command) from None
        if process.returncode:
            raise Failed(f"exit code {process.returncode}", command, output[-2000:])


class Boto3(Client):
    """A boto3 application that writes, reads, deletes and lists at random, and checks the results against a `Ledger`.

    The application never retries, so every error of the cluster is counted.
    """

    pause_s = 0.2
    KEYS = tuple(f"order-{number}" for number in range(200))

    def __init__(self, user: str, bucket: str, home: Path) -> None:
        super().__init__(user, bucket, home)
        """Whether half of the writes ask for server-side encryption."""
        self._ledger, self._random = Ledger(), random.Random(user)

    def connect(self) -> None:
        access = self.access
        self._s3 = boto_client("s3", access.url, access.key, str(access.trusted), read_timeout=TIMEOUT_S)

    def work(self) -> None:
        (operation,) = self._random.choices((self._put, self._get, self._delete, self._list), (60, 25, 12, 3))
        operation(self._random.choice(self.KEYS))

    def verify(self) -> None:
        self._list("")
        for key in self.KEYS:
            self._get(key)

    def _put(self, key: str) -> None:
        draw = self._random
        body = draw.randbytes(draw.randrange(300_000 if draw.random() < 0.15 else 20_000))
        encryption = {"ServerSideEncryption": "AES256"} if draw.random() < 0.5 else {}
        self._change("put_object", key, hashlib.md5(body).hexdigest(), Body=body, **encryption)

    def _delete(self, key: str) -> None:
        self._change("delete_object", key, ABSENT)

    def _change(self, operation: str, key: str, value: str, **arguments: object) -> None:
        self._get(key)  # or the write would hide the loss of the one before
        self._ledger.sent(key, value)
        self._call(operation, Key=key, **arguments)
        self._ledger.acknowledged(key, value)

    def _get(self, key: str) -> None:
        try:
            value = hashlib.md5(self._call("get_object", Key=key)["Body"]).hexdigest()
        except Failed as error:
            if error.args[0] != "NoSuchKey":
                raise
            value = ABSENT
        self.anomalies += self._ledger.wrong_read(key, value)

    def _list(self, _: str) -> None:
        self.anomalies += self._ledger.wrong_list(
            each["Key"] for each in self._call("list_objects_v2").get("Contents", ())
        )

    def _call(self, operation: str, **arguments: object) -> Any:
        try:
            response = getattr(self._s3, operation)(Bucket=self.bucket, **arguments)
            return response | ({"Body": response["Body"].read()} if "Body" in response else {})
        except ClientError as error:
            raise Failed(error.response["Error"]["Code"], arguments.get("Key"), error) from None
        except BotoCoreError as error:
            raise Failed(type(error).__name__, arguments.get("Key"), error) from None


class Rclone(Client):
    """An application that uploads a changing tree of files with `rclone sync`, and downloads it again to compare."""

    pause_s = 20

    def work(self) -> None:
        for name in plant(self.home / "files", 20, seed=self.operations):
            if "\\" in name:  # MinIO does not keep such keys apart, so a bucket that is attached to it refuses them
                (self.home / "files" / name).unlink()
        if not self.operations:
            large_file(self.home / "files/large", 9 * 2**20)
        self.verify()

    def verify(self) -> None:
        """Synchronise the files to the bucket, download them again, and record an anomaly if they differ.

        The bucket is in write-back mode, so losing the site may lose the latest files. The sync must then restore them.
        """
        self._rclone("sync", "--checksum", "files", f"s3:{self.bucket}")
        shutil.rmtree(self.home / "copy", ignore_errors=True)
        self._rclone("copy", f"s3:{self.bucket}", "copy")
        if tree(self.home / "copy") != tree(self.home / "files"):
            self.anomalies.append("the files that were downloaded differ from those that were uploaded")

    def _rclone(self, *words: str) -> None:
        key = {
            "RCLONE_CONFIG_S3_ACCESS_KEY_ID": self.access.key.access_key,
            "RCLONE_CONFIG_S3_SECRET_ACCESS_KEY": self.access.key.secret_key,
        }
        options = ("--ca-cert", self.access.trusted, "--s3-no-check-bucket")
        self._run("rclone", *options, *words, **rclone_environment(self.access.url) | key)


class Restic(Client):
    """An application that backs up a changing tree of files with restic, and prunes all but the last two snapshots."""

    pause_s = 40
    _snapshots: tuple[dict[str, str], ...] = ()
    """The possible contents of the latest snapshot: those of the last successful backup and of each later attempt."""

    def work(self) -> None:
        if not self._snapshots:
            self._restic("init")
        if self.errors:  # An interrupted prune leaves an exclusive lock, which would block every later backup.
            self._restic("unlock")
        files = plant(self.home / "files", 60, seed=self.operations)
        self._snapshots += (files,)
        self._restic("backup", "files")
        self._snapshots = (files,)
        self._restic("forget", "--keep-last=2", "--prune")

    def verify(self) -> None:
        shutil.rmtree(self.home / "restored", ignore_errors=True)
        self._restic("check", "--no-lock", "--read-data")
        self._restic("restore", "--no-lock", "latest", "--target=restored")
        if tree(self.home / "restored/files") not in self._snapshots:
            self.anomalies.append("the files that were restored are not those of the last backup")

    def _restic(self, *words: str) -> None:
        access = self.access
        key = {"AWS_ACCESS_KEY_ID": access.key.access_key, "AWS_SECRET_ACCESS_KEY": access.key.secret_key}
        options = ("--no-cache", "--cacert", access.trusted, "--repo", f"s3:{access.url}/{self.bucket}")
        self._run("restic", *options, *words, RESTIC_PASSWORD="password", **key)
