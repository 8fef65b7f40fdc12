"""The owner of a Requester Pays bucket pays for no other account, also through the catalog or Delta Sharing."""

import pytest

from impl.access.credentials import ANONYMOUS
from impl.access.tests.policies import S3, allow, document
from impl.api.iam.tests.rig import arn
from integration.lakehouse.iceberg_rig import BOB, Lake, T, with_lake
from integration.lakehouse.rows import evolve, field, write
from integration.lakehouse.test_iceberg_revocation import VENDED, reach, session_in
from integration.lakehouse.test_sharing_columns import Recipients

pytestmark = pytest.mark.gate

PAYING = {"x-amz-request-payer": "requester"}


@with_lake
async def test_only_another_account_must_agree_to_pay_and_an_anonymous_caller_cannot(lake: Lake) -> None:
    public = allow("s3:GetObject", f"{S3}lake/*") | {"Principal": "*"}
    await lake.configure(policy=document(public), requester_pays=True)
    callers = await lake.user("ann", allow("s3:*")), BOB, ANONYMOUS
    assert [await lake.status(f"GET {T}", None, who) for who in callers] == [200, 403, 403]
    assert [await lake.status(f"GET {T}", None, who, **PAYING) for who in callers] == [200, 200, 403]


@with_lake
async def test_the_storage_key_is_lent_only_within_the_owners_account(lake: Lake) -> None:
    ann, directory = await lake.user("ann", allow("iam:GetUser")), (await lake.metadata())["location"]
    await lake.ok("PUT catalog/storage-key")
    await lake.ok(f"PUT {T}/role-binding", {"role": "TableReader", "principals": ["bob", arn("user/ann")]})
    sessions = [session_in(await lake.ok(f"GET {T}", None, who, **VENDED)) for who in (ann, BOB)]
    await lake.configure(requester_pays=True)
    assert [await reach(lake, *each, directory) for each in sessions] == [{"Get", "List"}, set()]
    refusal = await lake.ask(f"GET {T}", None, BOB, **PAYING)
    assert refusal.status == 403 and "Requester Pays" in refusal.json["error"]["message"]
    await lake.configure(policy=document(allow("s3:GetObject", f"{S3}lake/*") | {"Principal": {"AWS": "bob"}}))
    own = session_in(await lake.ok(f"GET {T}", None, BOB, **PAYING, **VENDED))
    assert (await lake.directory.credential(*own)).identity.owner == BOB.owner


@with_lake
async def test_no_table_is_served_to_recipients(lake: Lake) -> None:
    await evolve(lake, field(1, "n"))
    await write(lake, "1", {"n": 1})
    recipients = await Recipients(lake).share()
    (url,) = await recipients.query()
    await lake.configure(requester_pays=True)
    assert [await recipients.query(), await recipients.download(url)] == [403, 403]
