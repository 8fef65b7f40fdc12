"""The lifecycle worker removes the right objects at the right time. The tests set the node's clock."""

from typing import Any

import pytest

from impl.api.s3.tests.botocore_rig import serialised
from impl.api.s3.tests.rig import BUCKET, S3Rig, run
from impl.api.tests.double import NOW_MS, NodeDouble
from impl.base import metrics
from impl.base.errors import NoQuorum
from impl.config.limits import AdvancedSettings
from impl.node.interface import Listing
from impl.services.jobs import lifecycle
from impl.services.rules.elements import DAY_MS
from impl.tests.moved import assert_moved

MIDNIGHT_MS = NOW_MS - NOW_MS % DAY_MS
"""The start of 2023-11-14, the day on which the node double's clock begins."""
DAILY = {"Expiration": {"Days": 1}}
A, B = {"Key": "a", "Value": "1 +"}, {"Key": "b", "Value": ""}


async def configure(rig: S3Rig, *rules: dict[str, Any]) -> str | None:
    document = {"Rules": [{"Status": "Enabled", **rule} for rule in rules]}
    body = serialised("PutBucketLifecycleConfiguration", Bucket="b", LifecycleConfiguration=document)
    return (await rig.request("PUT", BUCKET, "lifecycle", body)).error


async def keep_versions(rig: S3Rig) -> None:
    body = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    await rig.request("PUT", BUCKET, "versioning", body)


async def left_on(rig: S3Rig, day: int, early_ms: int = 0) -> dict[str, tuple[int, ...]]:
    """Run a lifecycle pass `early_ms` before a day begins, and return the remaining version ids of each key."""
    rig.node.now_ms = MIDNIGHT_MS + day * DAY_MS - early_ms
    await lifecycle.Lifecycle(rig.services.buckets).run_pass()
    heads = rig.node.heads.items()
    return {path.split("/")[1]: head.version_ids for path, head in heads if path[0] != "/" and head.versions}


@pytest.mark.parametrize("when", [{"Days": 2}, {"Date": "2023-11-17T00:00:00Z"}], ids=str)
def test_an_object_expires_at_the_midnight_that_its_header_names(when: dict[str, Any]) -> None:
    async def steps(rig: S3Rig) -> None:
        await configure(rig, {"Expiration": {"Days": 9}}, {"ID": "the first", "Expiration": when})
        for method in ("PUT", "HEAD"):
            header = (await rig.request(method, f"{BUCKET}/k")).headers["x-amz-expiration"]
            assert header == 'expiry-date="Fri, 17 Nov 2023 00:00:00 GMT", rule-id="the%20first"'
        assert await left_on(rig, 3, early_ms=1) == {"k": (0,)}
        assert await left_on(rig, 3) == {}

    run(steps)


@pytest.mark.parametrize(
    ("rule", "left"),
    [
        ({"Status": "Disabled"}, "x xx yyy"),
        ({"Filter": {}}, ""),
        ({"Prefix": "x"}, "yyy"),
        ({"Filter": {"Prefix": "xx"}}, "x yyy"),
        ({"Filter": {"Tag": A}}, "x"),
        ({"Filter": {"And": {"Tags": [A, B]}}}, "x xx"),
        ({"Filter": {"And": {"Prefix": "x", "Tags": [A]}}}, "x yyy"),
        ({"Filter": {"And": {"ObjectSizeGreaterThan": 1, "ObjectSizeLessThan": 3}}}, "x yyy"),
    ],
    ids=str,
)
def test_a_rule_removes_only_what_its_filter_selects(rule: dict[str, Any], left: str) -> None:
    async def steps(rig: S3Rig) -> None:
        await configure(rig, DAILY | rule, {"Prefix": "z", **DAILY})
        for key, tags in (("x", "a=2"), ("xx", "a=1%20%2B"), ("yyy", "b=&a=1%20%2B")):
            await rig.request("PUT", f"{BUCKET}/{key}", "", key.encode(), {"x-amz-tagging": tags})
        assert list(await left_on(rig, 9)) == left.split()

    run(steps)


def test_an_expired_version_gets_a_marker_then_goes_and_then_the_marker_does() -> None:
    async def steps(rig: S3Rig) -> None:
        await keep_versions(rig)
        await configure(rig, DAILY, {"NoncurrentVersionExpiration": {"NoncurrentDays": 3}})
        await rig.request("PUT", f"{BUCKET}/k")
        assert await left_on(rig, 2) == await left_on(rig, 6, early_ms=1) == {"k": (1, 2)}
        assert await left_on(rig, 6) == {}

    run(steps)


def test_the_newest_noncurrent_versions_stay_and_so_do_locked_ones_until_their_date() -> None:
    async def steps(rig: S3Rig) -> None:
        await rig.request("DELETE", BUCKET)
        await rig.request("PUT", BUCKET, headers={"x-amz-bucket-object-lock-enabled": "true"})
        older = {"NoncurrentDays": 1, "NewerNoncurrentVersions": 2}
        await configure(rig, {"NoncurrentVersionExpiration": older, "Expiration": {"ExpiredObjectDeleteMarker": True}})
        lock = {"x-amz-object-lock-mode": "GOVERNANCE", "x-amz-object-lock-retain-until-date": "2023-11-24T00:00:00Z"}
        for headers in (lock, {}, {}, {}, {}):
            await rig.request("PUT", f"{BUCKET}/k", headers=headers)
        for key in ("k", "only-a-marker"):
            await rig.request("DELETE", f"{BUCKET}/{key}")
        assert await left_on(rig, 10, early_ms=1) == {"k": (1, 4, 5, 6)}
        assert await left_on(rig, 10) == {"k": (4, 5, 6)}

    run(steps)


def test_an_old_upload_is_aborted_with_its_parts() -> None:
    async def steps(rig: S3Rig) -> None:
        await configure(rig, {"AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}})
        upload = f"uploadId={(await rig.request('POST', f'{BUCKET}/k', 'uploads')).text('UploadId')}"
        await rig.request("PUT", f"{BUCKET}/k", f"{upload}&partNumber=1", b"x")
        await left_on(rig, 2, early_ms=1)
        assert "16 Nov 2023" in (await rig.request("GET", f"{BUCKET}/k", upload)).headers["x-amz-abort-date"]
        await left_on(rig, 2)
        assert [path for path, head in rig.node.heads.items() if not head.deleted] == [f"/b{BUCKET}"]

    run(steps)


class Interrupted(NodeDouble):
    """A node double that awaits `meanwhile` after it has read a page of versions and before it returns the page."""

    meanwhile: Any = None

    async def list(
        self,
        prefix: str,
        limit: int,
        after: str | None,
        include_deleted: bool,
        with_older: bool = False,
        is_abridged: bool = False,
    ) -> Listing:
        page = await super().list(prefix, limit, after, include_deleted, with_older)
        if with_older:
            await self.meanwhile(after)
        return page


@pytest.mark.parametrize("change", [("PUT", f"{BUCKET}/k"), ("DELETE", BUCKET, "lifecycle")], ids=["object", "rules"])
def test_an_object_or_rule_that_changes_after_the_listing_is_checked_again(change: Any) -> None:
    async def steps(rig: S3Rig) -> None:
        await configure(rig, DAILY)
        await rig.request("PUT", f"{BUCKET}/k")
        node.meanwhile = lambda _: rig.request(*change)
        assert await left_on(rig, 9) == {"k": (0,)}

    run(steps, node := Interrupted())


def test_another_worker_resumes_a_pass_where_it_broke_off() -> None:
    pages = []

    async def fail_once(after: str | None) -> None:
        pages.append((after or "-")[-1])
        if len(pages) == 3:
            raise NoQuorum("gone")

    async def steps(rig: S3Rig) -> None:
        await configure(rig, DAILY)
        for key in "abcd":
            await rig.request("PUT", f"{BUCKET}/{key}")
        node.meanwhile, job = fail_once, rig.services.lifecycle
        await job.run_pass()
        assert_moved(job, metrics.LIFECYCLE_ERRORS)
        assert list(await left_on(rig, 9)) == ["a", "b"]
        assert await left_on(rig, 9) == {}
        assert "".join(pages) == "-ab" + "bc" + "-a"

    node = Interrupted()
    node.advanced = AdvancedSettings(job_page_rows=1)
    run(steps, node)


@pytest.mark.parametrize(
    ("rules", "code"),
    [
        ([{"ID": "a" * 256, **DAILY}], "InvalidArgument"),
        ([{"ID": "same", **DAILY}] * 2, "InvalidArgument"),
        ([{"Status": "enabled", **DAILY}], "MalformedXML"),
        ([{"Expiration": {"Days": 0}}], "InvalidArgument"),
        ([{"Expiration": {"Date": "2030-01-01T12:00:00Z"}}], "InvalidArgument"),
        ([{"Expiration": {"Days": 1, "ExpiredObjectDeleteMarker": True}}], "MalformedXML"),
        ([{"Filter": {"Prefix": "a", "And": {"Tags": [A]}}, **DAILY}], "MalformedXML"),
        ([{"Filter": {"Tag": A}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}], "InvalidRequest"),
        ([{"Prefix": "a"}], "InvalidRequest"),
        ([{"Transitions": [{"Days": 1, "StorageClass": "GLACIER"}]}], "InvalidStorageClass"),
    ],
)
def test_rules_that_cannot_be_executed_are_refused(rules: list[dict[str, Any]], code: str) -> None:
    async def steps(rig: S3Rig) -> None:
        assert await configure(rig, *rules) == code

    run(steps)
