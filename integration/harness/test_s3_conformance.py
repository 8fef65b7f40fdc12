"""`tracegen s3` against real stores: Amberio keeps every promise, and nothing is left in moto if replies get lost."""

import itertools
from pathlib import Path
from typing import Final

import msgspec
import pytest
from typer.testing import CliRunner

from checker.verdict import Verdict
from integration.support.moto_server import running
from tracegen.cli.main import app

BUCKET: Final = "tested"
LOST_EVERY: Final = 15
SMALL: Final = ("s3", "--clients", "4", "--operations", "200", "--no-tlc", "--json")


@pytest.mark.deep
def test_no_version_no_delete_marker_and_no_upload_is_left(tmp_path: Path) -> None:
    with running() as moto:
        moto.client.create_bucket(Bucket=BUCKET)
        moto.client.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})
        numbers = itertools.count(1)
        moto.trouble = lambda _: "lose" if next(numbers) % LOST_EVERY == 0 else None
        store = ("--endpoint", moto.url, "--bucket", BUCKET, "--keys", "key:secret")
        done = CliRunner().invoke(app, [*SMALL, *store, "--runs", str(tmp_path)])
        assert done.stdout and msgspec.json.decode(done.stdout, type=Verdict).check("clean-up").reasons == [], (
            done.output
        )
        moto.reset()
        versions = moto.client.list_object_versions(Bucket=BUCKET)
        uploads = moto.client.list_multipart_uploads(Bucket=BUCKET)
        assert not {"Versions", "DeleteMarkers", "Uploads"} & {*versions, *uploads}


@pytest.mark.deep
def test_amberio_breaks_no_promise_while_a_node_is_killed(tmp_path: Path) -> None:
    done = CliRunner().invoke(app, [*SMALL, "--break", "amberio", "--faults", "kill", "--runs", str(tmp_path)])
    assert done.exit_code == 0, done.output
    assert msgspec.json.decode(done.stdout, type=Verdict).check("durable-writes").status == "accepted"
