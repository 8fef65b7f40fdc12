"""Objects that are in the origin, and not imported yet, belong to their bucket all the same."""

from impl.api.s3.tests.rig import BUCKET, S3Rig, run


def test_their_bucket_cannot_be_deleted() -> None:
    async def steps(rig: S3Rig) -> None:
        rig.node.not_imported.add(f"{BUCKET[1:]}/key")
        assert (await rig.request("DELETE", BUCKET)).error == "BucketNotEmpty"

    run(steps)


def test_nobody_gets_them_by_creating_their_bucket_first() -> None:
    async def steps(rig: S3Rig) -> None:
        rig.node.not_imported.add("archived/key")
        assert (await rig.request("PUT", "/archived", headers={"x-amz-acl": "public-read"})).status == 409
        assert (await rig.services.buckets.require("archived")).is_placeholder

    run(steps)
