"""The checks that this checkout passes on a recorded site, when it starts on the site's disks or recovers the site."""

import shutil
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, nullcontext
from itertools import cycle
from pathlib import Path
from typing import Any, Final

from impl.protocol.upgrade import NEWEST
from integration.stability import changes, origin
from integration.stability.reads import Read, Response, differences, response_to
from integration.stability.recording import Recording, unpack
from integration.stability.sites import ADMIN, HERE, ORIGIN_KEY, Site, site_of
from integration.support.cluster import running, wait_until

SHOWN_MAX: Final = 40
"""The number of differences that a failure lists."""
NEW_BODY: Final = b"written after the upgrade\n" * 3000


@contextmanager
def unpacked(file: Path, root: Path) -> Iterator[Recording]:
    """Extract a recorded site into `root`, and serve its S3 origin if it has one."""
    recording, objects = unpack(file, root)
    with origin.serving(recording.origin_port, objects) if recording.origin_port else nullcontext():
        yield recording


def upgraded(recording: Recording, root: Path) -> Site:
    """Return the recorded cluster with its old configuration, to be run by this checkout."""
    return site_of(root, changes.upgraded_settings(recording.settings), keys=recording.keys)


def successor(recording: Recording, root: Path) -> Site:
    """Delete the disks and the log of a stopped site, and return the cluster that recovers the site from its origin."""
    for lost in filter(Path.exists, (root / "disks", root / "log")):
        shutil.rmtree(lost)
    (root / "config.yaml").unlink(missing_ok=True)
    site = upgraded(recording, root)
    site.recovers_from = (f"{HERE}/archive",)
    if recording.origin_port:
        site.recovers_from = ("s3://default", "--endpoint-url", f"http://127.0.0.1:{recording.origin_port}")
        site.environment = {f"AWS_{name.upper()}": value for name, value in ORIGIN_KEY.items()}
    return site


def check_upgrade(file: Path, root: Path, is_small: bool = False) -> None:
    """Assert that a site gives its recorded responses, also after finalizing, new writes and a crash of all nodes.

    If `is_small` is true, only every fifth read is repeated after the crash.
    """
    with unpacked(file, root) as recording, running(upgraded(recording, root)) as site:
        assert_responses(site, recording.responses)
        assert site.call(f"POST {ADMIN}/cluster/finalize", {})["version"] == NEWEST
        wait_until_shipped(recording)
        written = _finish_uploads(site, recording) | _write(site, recording)
        site.close()
        site.start()
        s3 = site.s3_client()
        for (bucket, key, version), body in written.items():
            at = {"Bucket": bucket, "Key": key} | ({"VersionId": version} if version else {})
            assert s3.get_object(**at)["Body"].read() == body, at
            s3.delete_object(**at, BypassGovernanceRetention=True)  # so that the lists are the recorded ones again
        assert "Uploads" not in s3.list_multipart_uploads(Bucket="photos")
        assert_responses(site, _without_uploads(recording)[:: 5 if is_small else 1])


def check_recovery(recording: Recording, root: Path, has_lost_backlog: bool = True) -> None:
    """Assert that a site which is recovered from its origin gives every response that a recovery promises.

    `has_lost_backlog` is false if the recording's unshipped writes have reached the origin since.
    """
    with running(successor(recording, root)) as site:
        for bucket in set(recording.buckets) - {"shared"}:
            line = f"GET /{bucket}?versions"
            wait_until(lambda line=line: site.send(line).status != 503, "versions are not imported", every_s=0.2)
        promised = _without_uploads(recording)
        if has_lost_backlog:
            promised = [each for each in promised if each[0].is_recoverable] + recording.lists_before_backlog
        assert_responses(site, [(read, changes.after_recovery(response)) for read, response in promised])


def assert_responses(site: Site, responses: Iterable[tuple[Read, Response]]) -> None:
    """Send each read, to the nodes in turn, and assert that no response has lost or changed anything."""
    wrong = []
    for (read, recorded), node in zip(responses, cycle(site.names)):
        has_expired = read.expires_ms is not None and read.expires_ms < time.time() * 1000
        expected = {"status": 401} if has_expired else changes.after_upgrade(recorded)
        found = differences(expected, response_to(read, site, node))
        wrong += [f"{read}: {path} was {old!r:.300}, and is {new!r:.300}" for path, old, new in found]
    assert not wrong, "\n".join((f"{len(wrong)} differences:", *wrong[:SHOWN_MAX]))


def wait_until_shipped(recording: Recording) -> None:
    """Wait until the origin has every object that it lacked when the site was recorded."""
    for place in recording.unshipped:
        wait_until(
            lambda place=place: any((saved.bucket, saved.key) == place for saved, _ in origin.contents()),
            f"{place} is not shipped",
            every_s=0.2,
        )


def _without_uploads(recording: Recording) -> list[tuple[Read, Response]]:
    """Return the responses that do not show unfinished uploads, whose queries are `uploads` and `uploadId`."""
    return [(read, response) for read, response in recording.responses if "?upload" not in read.line]


def _finish_uploads(site: Site, recording: Recording) -> dict[tuple[str, str, str | None], bytes]:
    s3, written = site.s3_client(), {}
    for upload in recording.uploads:
        at: dict[str, Any] = {"Bucket": upload.bucket, "Key": upload.key, "UploadId": upload.upload_id}
        etags = (upload.etag, s3.upload_part(**at, PartNumber=2, Body=NEW_BODY)["ETag"])
        parts = [{"PartNumber": number, "ETag": etag} for number, etag in enumerate(etags, 1)]
        version = s3.complete_multipart_upload(**at, MultipartUpload={"Parts": parts}).get("VersionId")
        written[upload.bucket, upload.key, version] = upload.line.encode() * upload.repeats + NEW_BODY
    return written


def _write(site: Site, recording: Recording) -> dict[tuple[str, str, str | None], bytes]:
    """Write a new key in each bucket, and a new version of the key that has many. Return the bodies by version."""
    s3, written = site.s3_client(), {}
    for bucket in recording.buckets:
        has_versions = any(read.line == f"GET /{bucket}/versioned?versionId=null" for read, _ in recording.responses)
        for key in ("new", "versioned") if has_versions else ("new",):
            response = s3.put_object(Bucket=bucket, Key=key, Body=NEW_BODY, ChecksumAlgorithm="CRC32")
            written[bucket, key, response.get("VersionId")] = NEW_BODY
    return written
