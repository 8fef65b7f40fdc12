"""Credentials expire and can be revoked, vended credentials stay restricted, and every failure denies access."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from msgspec.structs import replace

from impl.access.credentials import Credential, Credentials, Identity
from impl.access.iam import store
from impl.access.iam.errors import LimitExceeded, NoSuchEntity, ValidationError
from impl.access.iam.records import User
from impl.access.names import account_id
from impl.access.tests.policies import S3, allow, document
from impl.api.iam.tests.rig import OWNER, Iam, may
from impl.base.errors import InternalError, NoQuorum
from impl.base.s3_errors import AccessDenied, ExpiredToken, InvalidAccessKeyId, InvalidToken

ROOT = Identity("AKIAROOT", "ops", root=True)
MIXED = (Identity("AKIAMIXED", "mixed"), Identity("AKIAMIXEDROOT", "mixed", root=True))


def steps(tell: Callable[[Iam], Awaitable[None]]) -> Callable[[], None]:
    """Turn a coroutine function into a synchronous test that runs it with a fresh `Iam`."""

    async def main() -> None:
        await tell(Iam(ROOT, *MIXED))

    return lambda: asyncio.run(main())


@steps
async def test_vended_credentials_may_do_exactly_what_both_their_parent_and_their_policy_allow(iam: Iam) -> None:
    user = await iam.user("ann", allow("s3:*", [f"{S3}lake/a/*", f"{S3}lake/b/*"]))
    policy = document(allow("s3:GetObject", [f"{S3}lake/b/*", f"{S3}lake/c/*"]))
    for parent, expected in ((user, ["b"]), (OWNER, ["b", "c"]), (ROOT, ["b", "c"])):
        first = await iam.vended(parent, policy)
        for vended in (first, await iam.vended(first, document(allow("*"))), await iam.vended(first, None)):
            assert [table for table in "abcd" if may(vended, f"lake/{table}/k")] == expected
            assert not vended.root and not may(vended, "lake/b/k", "s3:PutObject")


@steps
async def test_a_session_expires_and_cannot_prolong_itself(iam: Iam) -> None:
    first = await iam.vended(OWNER, None, 900)
    second = await iam.vended(first, None, 9000)
    with pytest.raises(AccessDenied):
        await iam.call(first, "GetSessionToken")
    iam.clock.ahead_s = 900
    for session in (first, second):
        with pytest.raises(ExpiredToken):
            await iam.directory.refreshed(session)


@steps
async def test_the_keys_file_revokes_sessions_and_users_too(iam: Iam) -> None:
    user, session = await iam.user("ann", allow("*")), await iam.vended(OWNER, None)
    iam.directory.ring.replace(Credentials([Credential(OWNER, "another-secret")]))
    assert await iam.directory.refreshed(user)
    with pytest.raises(InvalidToken):
        await iam.directory.refreshed(session)
    iam.directory.ring.replace(Credentials(()))
    with pytest.raises(InvalidAccessKeyId):
        await iam.directory.refreshed(user)


@steps
async def test_only_an_account_of_root_keys_can_grant_admin_rights(iam: Iam) -> None:
    for account in (ROOT, OWNER, MIXED[0]):
        assert may(await iam.user("ann", allow("*"), by=account), "", "admin:CreateTenant") == account.root


@steps
async def test_an_account_that_cannot_be_fetched_or_decoded_does_not_allow(iam: Iam) -> None:
    user, path = await iam.user("ann", allow("*")), store.START + account_id(OWNER.name)
    iam.node.failure = NoQuorum()
    with pytest.raises(NoQuorum):
        await iam.directory.refreshed(user)
    iam.node.failure, head = None, iam.node.heads[path]
    newer = tuple((name, value.replace('"salt"', '"expires_s":1,"salt"')) for name, value in head.attributes)
    iam.node.heads[path] = replace(head, generation=head.generation + 1, attributes=newer)
    with pytest.raises(InternalError):
        await iam.directory.refreshed(user)


@steps
async def test_a_policy_that_cannot_be_parsed_or_found_does_not_allow(iam: Iam) -> None:
    user, accounts = await iam.user("ann", allow("*")), iam.directory.accounts
    ann = (await accounts.open(OWNER.name)).account.get(User, "ann")
    for damaged in (
        replace(ann, inline=ann.inline | {"new": "{"}),
        replace(ann, attached=("gone",)),
        replace(ann, boundary="gone"),
    ):
        assert await accounts.commit(await accounts.open(OWNER.name), {"user/ann": damaged})
        assert not may(await iam.directory.refreshed(user), "b/k")


@steps
async def test_an_account_at_its_size_limit_can_still_revoke_keys(iam: Iam) -> None:
    key = {"UserName": "ann", "AccessKeyId": (await iam.user("ann", allow("*"))).access_key_id}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(store, "ACCOUNT_BYTES_MAX", 1)
        with pytest.raises(LimitExceeded):
            await iam.call(OWNER, "CreateUser", UserName="bob")
        await iam.call(OWNER, "UpdateAccessKey", Status="Inactive", **key)
        await iam.call(OWNER, "DeleteAccessKey", **key)


@steps
async def test_permission_to_manage_own_keys_does_not_extend_to_other_users(iam: Iam) -> None:
    ann, bob = [await iam.user(name, allow("iam:*", "arn:aws:iam::*:user/${aws:username}")) for name in ("ann", "bob")]
    with pytest.raises(NoSuchEntity):
        await iam.call(ann, "DeleteAccessKey", AccessKeyId=bob.access_key_id)
    with pytest.raises(AccessDenied):
        await iam.call(ann, "UpdateUser", UserName="ann", NewUserName="boss")


@steps
async def test_a_parameter_that_would_be_ignored_fails_the_call(iam: Iam) -> None:
    with pytest.raises(ValidationError, match="SerialNumber"):
        await iam.call(OWNER, "GetSessionToken", SerialNumber="an MFA device")
    with pytest.raises(ValidationError, match="PermissionBoundary"):
        await iam.call(OWNER, "CreateUser", UserName="ann", PermissionBoundary="misspelt")
    assert (await iam.call(OWNER, "ListUsers"))["Users"] == []
