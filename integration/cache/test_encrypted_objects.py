"""An encrypted object stays encrypted in every copy, and only its owner can have it decrypted at another origin."""

import random
from contextlib import suppress

import pytest
from botocore.exceptions import ClientError

from integration.support.attached import Attached, BucketClient, attached, refusal, unattached
from integration.support.cluster import Nodes, read_files
from integration.support.moto_server import Moto

pytestmark = pytest.mark.gate


def attach_exclusively(bucket: Attached) -> None:
    bucket.admin("PUT origin", **bucket.settings(), mode="write_through")


@pytest.mark.deep
def test_no_copy_of_an_encrypted_object_is_in_clear_on_a_disk_or_at_an_origin(nodes: Nodes, moto: Moto) -> None:
    source, shared = attached(nodes, moto, mode="write_through"), attached(nodes, moto)
    local = unattached(nodes, moto)
    local.clients[0].create_bucket()
    marker, made = random.Random(1).randbytes(12).hex().encode(), 0
    for mode, repeats in (("AES256", 1), ("aws:kms", 9000)):
        source.clients[0].put(mode, marker * repeats, ServerSideEncryption=mode)
        copied = {"Key": mode, "CopySource": f"{source.name}/{mode}"}
        for client in (each.clients[0] for each in (source, local, shared)):
            with suppress(ClientError):
                assert client.copy_object(**copied)["ServerSideEncryption"] == mode
                made += client.get(mode) == marker * repeats
            upload_id = client.create_multipart_upload(Key=mode)["UploadId"]
            assert refusal(client.upload_part_copy, **copied, UploadId=upload_id, PartNumber=1) == (
                400,
                "InvalidRequest",
            )
    assert made == 4, "only the shared bucket refuses"
    assert [file for file, content in read_files(nodes.root).items() if marker in content] == []
    for origin in (source.origin, shared.origin):
        keys = [entry["Key"] for entry in origin.list_objects_v2().get("Contents", ())]
        assert [key for key in keys if marker in origin.get(key)] == []


@pytest.mark.deep
def test_ciphertext_is_decrypted_for_its_owner_and_not_for_the_next_owner_of_the_name(nodes: Nodes, moto: Moto) -> None:
    old, new = unattached(nodes, moto), unattached(nodes, moto)
    name = new.name = old.name
    alice, bob = (BucketClient(nodes.client(key=key), name) for key in ("AKIAALICE", "AKIABOB"))

    def delete_bucket() -> None:
        assert nodes.amberio("origin", "detach", name, "--objects", "leave").code == 0
        old.clients[0].delete_bucket()

    alice.create_bucket()
    attach_exclusively(old)
    alice.put("k", b"salaries", ServerSideEncryption="AES256")
    stolen = old.origin.get_object(Key="k")
    new.origin.put("k", stolen["Body"].read(), Metadata=stolen["Metadata"])
    delete_bucket()
    bob.create_bucket()
    attach_exclusively(new)
    assert nodes.request(f"GET /{name}/k", by="bob").status == 502
    assert nodes.request(f"GET /_/api/v1/blobs/{name}/k", by="bob").status == 502
    delete_bucket()
    attach_exclusively(old)  # This creates a bucket of the operator.
    assert old.clients[0].get("k") == b"salaries"
    delete_bucket()
    alice.create_bucket()
    attach_exclusively(old)
    assert alice.get("k") == b"salaries"
