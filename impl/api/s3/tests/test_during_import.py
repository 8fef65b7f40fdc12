"""Objects that are in the origin, and not imported yet, belong to their bucket all the same."""

from impl.api.s3.tests.rig import BUCKET, S3Rig, run


def test_a_bucket_with_objects_that_await_import_cannot_be_deleted() -> None:
    async def steps(rig: S3Rig) -> None:
        rig.node.not_imported.add(f"{BUCKET[1:]}/key")
        assert (await rig.request("DELETE", BUCKET)).error == "BucketNotEmpty"

    run(steps)


def test_creating_a_bucket_gives_no_access_to_objects_that_await_import() -> None:
    async def steps(rig: S3Rig) -> None:
        rig.node.not_imported.add("archived/key")
        assert (await rig.request("PUT", "/archived", headers={"x-amz-object-ownership": "ObjectWriter"})).status == 409
        assert (await rig.services.buckets.require("archived")).is_placeholder

    run(steps)
