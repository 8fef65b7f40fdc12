"""Objects that are in the archive, and not imported yet, belong to their bucket all the same."""

from impl.api.s3.tests.rig import BUCKET, S3Rig, run


def test_their_bucket_cannot_be_deleted() -> None:
    async def story(face: S3Rig) -> None:
        face.node.not_imported.add(f"{BUCKET[1:]}/key")
        assert (await face.request("DELETE", BUCKET)).error == "BucketNotEmpty"

    run(story)


def test_nobody_gets_them_by_creating_their_bucket_first() -> None:
    async def story(face: S3Rig) -> None:
        face.node.not_imported.add("archived/key")
        assert (await face.request("PUT", "/archived", headers={"x-amz-acl": "public-read"})).status == 409
        assert (await face.services.buckets.require("archived")).is_placeholder

    run(story)
