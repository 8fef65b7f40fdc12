"""The loss of a site whose bucket has had more than one origin. These are scripts, as the model has no such states."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from dataclasses import dataclass, replace
from typing import Any
from unittest.mock import patch

import pytest

from impl.base.errors import Overloaded
from impl.base.model import Head
from impl.config.limits import AdvancedSettings
from impl.origin.exclusive.site import SiteRegister
from impl.origin.exclusive.transfer.stale_copies import StaleCopies
from impl.origin.exclusive.transfer.transferrer import Transferrer
from impl.protocol.operations import Write
from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.model.steps import Step
from tracegen.amberio.sequences.actions import origins
from tracegen.amberio.sequences.actions.operator import ModelOperator
from tracegen.amberio.sequences.actions.site import lose_site_now
from tracegen.amberio.sequences.driver import Driver
from tracegen.amberio.sequences.features import Setup
from tracegen.amberio.sequences.run import replay

pytestmark = pytest.mark.gate

SETUP = Setup(1, 1, ("archive", "write_through", "origins", "versioning", "collection", "site_loss"))
BUCKET, FIRST, SECOND = "photos", "s3://sites/first/", "s3://sites/second/"
A_WHILE_S = 10


@pytest.mark.deep
@pytest.mark.parametrize("is_versioned", [False, True])
@pytest.mark.parametrize("is_unfinished", [False, True])
def test_the_next_owner_of_a_name_gets_nothing_of_an_abandoned_bucket(is_versioned: bool, is_unfinished: bool) -> None:
    async def script(site: Site) -> None:
        await site.fill("secret", "stuck", is_versioned=is_versioned)
        with stuck_at("stuck" if is_unfinished else "nothing"):
            await site.attach()
            await site.erase("secret", "stuck")
            await site.detach("abandon")
        await site.s3("DeleteBucket")
        await site.s3("CreateBucket", by="bob")
        await site.s3("PutObject", by="bob", Key="his")
        await site.survives_loss()

    follow(script)


@pytest.mark.deep
@pytest.mark.parametrize("is_versioned", [False, True])
@pytest.mark.parametrize("how", ["abandon", "fetch"])
def test_stale_copies_in_the_origin_are_kept_but_not_shown(is_versioned: bool, how: str) -> None:
    async def script(site: Site) -> None:
        await site.fill("deleted", "kept", "replaced", "reused", is_versioned=is_versioned)
        await site.attach()
        await site.erase("deleted", "reused")
        await site.s3("PutObject", Key="replaced", Body=b"new")
        before = await site.versions()
        if how == "fetch":
            await site.survives_loss()
        await site.detach(how)
        expect("the versions after the detach", await site.versions(), before)
        await site.survives_loss()
        await site.s3("PutObject", Key="reused", Body=b"new")
        await site.survives_loss()
        expect("whether the origin has kept its copy", await site.is_archived("deleted"), True)

    follow(script)


@pytest.mark.deep
@pytest.mark.parametrize("is_versioned", [False, True])
def test_an_object_that_is_deleted_during_a_detach_is_not_fetched_again(is_versioned: bool) -> None:
    async def script(site: Site) -> None:
        await site.fill("fetched", "stuck", "stuck and kept", is_versioned=is_versioned)
        await site.attach()
        with stuck_at("stuck"):
            await site.operator.detach(BUCKET, "fetch", waits=False)
            await asyncio.sleep(A_WHILE_S)
            await site.erase("fetched", "stuck")
            expect("the keys during the detach", await site.keys(), ["stuck and kept"])
        await site.until_detached()
        expect("the keys after the detach", await site.keys(), ["stuck and kept"])

    follow(script)


@pytest.mark.deep
@pytest.mark.parametrize("is_forged", [False, True])
def test_only_signed_acls_of_labels_and_records_come_back(is_forged: bool) -> None:
    async def script(site: Site) -> None:
        await site.s3("CreateBucket", ObjectOwnership="ObjectWriter")
        await site.s3("DeletePublicAccessBlock")
        with patch.object(SiteRegister, "sign", return_value="0" * 32) if is_forged else nullcontext():
            await site.s3("PutObject", Key="label", ACL="public-read")
            await site.s3("PutObject", Key="long label", ACL="public-read", Metadata={"note": "n" * 2000})
            await site.s3("PutBucketVersioning", VersioningConfiguration={"Status": "Enabled"})
            for body in (b"older", b"newer"):
                await site.s3("PutObject", Key="record", Body=body, ACL="public-read")
        await site.survives_loss()
        for key, version, _ in await site.survives_loss():
            acl = await site.s3("GetObjectAcl", Key=key, VersionId=version)
            expect(f"whether {key} is public", "AllUsers" in str(acl), not is_forged)

    follow(script)


@pytest.mark.deep
def test_a_detach_brings_back_what_a_lost_site_had_not_yet_moved_out_of_the_origin() -> None:
    async def script(site: Site) -> None:
        await site.fill("stuck", is_versioned=False)
        with stuck_at("stuck"):
            await site.attach()
            before = await site.versions()
            await lose_site_now(site.operator)
        await asyncio.sleep(A_WHILE_S)
        await site.detach("fetch")
        expect("the versions", await site.versions(), before)

    follow(script)


@pytest.mark.deep
def test_a_site_that_is_lost_while_it_leaves_an_origin_keeps_its_versions() -> None:
    async def script(site: Site) -> None:
        await site.fill(is_versioned=True)
        await site.attach()
        for key in ("moved", "stuck") * 2:
            await site.s3("PutObject", Key=key, Body=b"new")
        with stuck_at("stuck"):
            await site.operator.detach(BUCKET, "leave", waits=False)
            await asyncio.sleep(A_WHILE_S)
            before = await site.survives_loss()
        await site.detach("leave")
        expect("the versions after the detach", await site.survives_loss(), before)

    follow(script, "directory_archive")  # its ETags are not those of the origin


@pytest.mark.deep
@pytest.mark.parametrize("is_versioned", [False, True])
def test_what_is_deleted_during_a_move_stays_deleted(is_versioned: bool) -> None:
    async def script(site: Site) -> None:
        await site.operator.call("cloud:PutObject", Bucket=FIRST, Key="found", Body=b"theirs")
        await site.fill("deleted", "hidden", "reused", "stuck", "stuck-deleted", "thinned", is_versioned=is_versioned)
        await site.attach()
        with stuck_at("stuck"):
            await origins.change(site.operator, BUCKET, url=SECOND)
            await asyncio.sleep(A_WHILE_S)
            await site.erase("deleted", "found", "reused", "stuck-deleted")
            await site.s3("DeleteObject", Key="hidden")
            await site.s3("DeleteObject", Key="thinned", VersionId="null")
            await site.s3("PutObject", Key="reused", Body=b"new")
            before = await site.survives_loss()
        await site.operator.await_transfer(BUCKET)
        expect("the versions after the move", await site.versions(), before)
        await site.operator.call("cloud:GetObject", Bucket=FIRST, Key="found")

    follow(script)


@pytest.mark.deep
def test_an_object_is_left_to_its_origin_although_it_once_had_many_versions() -> None:
    async def script(site: Site) -> None:
        await site.fill(is_versioned=True)
        await site.attach()
        for _ in range(AdvancedSettings().head_versions_max + 1):
            await site.s3("PutObject", Key="left", Body=b"old")
        await site.s3("PutBucketVersioning", VersioningConfiguration={"Status": "Suspended"})
        await site.s3("PutObject", Key="left", Body=b"new")
        for key, version, _ in await site.versions():
            if version != "null":
                await site.s3("DeleteObject", Key=key, VersionId=version)
        await site.detach("leave")
        expect("the versions in the cluster", await site.versions(), [])
        await site.operator.call("cloud:GetObject", Bucket=FIRST, Key="left")

    follow(script)


@pytest.mark.deep
@pytest.mark.parametrize("meanwhile", ["nothing", "write", "abandon"])
@pytest.mark.parametrize("changes", [1, 2, 3])
def test_a_crash_while_stale_copies_are_deleted_leaves_no_delete_marker(changes: int, meanwhile: str) -> None:
    run, made = StaleCopies._run, list[Write]()

    async def run_and_hang(copies: StaleCopies, path: str, head: Head | None, change: Write) -> None:
        await run(copies, path, head, change)
        made.append(change)
        if len(made) >= changes:
            await asyncio.Event().wait()

    async def script(site: Site) -> None:
        operator = site.operator
        await site.fill("deleted", is_versioned=True)
        await site.attach()
        await site.erase("deleted")
        with patch.object(StaleCopies, "_run", run_and_hang):
            await operator.detach(BUCKET, "fetch", waits=False)
            await until("the pass hangs", lambda: len(made) >= changes)
            if meanwhile == "write":
                await site.s3("PutObject", Key="deleted", Body=b"new")
            await asyncio.sleep(A_WHILE_S)
            if meanwhile == "abandon":
                await operator.detach(BUCKET, "abandon", waits=False)
            await operator.deployment.cut_power("n1")
        await operator.start("n1")
        await site.until_detached()
        if meanwhile == "nothing":
            expect("whether the origin has the stale copy", await site.is_archived("deleted"), False)
        expect("the bodies", [body for *_, body in await site.survives_loss()], [b"new"] * (meanwhile == "write"))

    follow(script)


@dataclass(frozen=True)
class Site:
    """A cluster with a default origin, and one bucket."""

    operator: ModelOperator

    async def s3(self, operation: str, by: str = "root", **parameters: Any) -> Any:
        step = Step(0, by, f"s3:{operation}", Bucket=BUCKET, **parameters)
        reply = (await self.operator.requests.execute(step, self.operator.state)).reply
        expect(f"the error of {step} ({reply.message})", reply.error, "")
        return reply.document

    async def fill(self, *keys: str, is_versioned: bool) -> None:
        await self.s3("CreateBucket", by="alice")
        for key in keys:
            await self.s3("PutObject", Key=key, Body=b"first")
        if is_versioned:
            await self.s3("PutBucketVersioning", VersioningConfiguration={"Status": "Enabled"})
            for key in keys:
                await self.s3("PutObject", Key=key, Body=b"second")

    async def erase(self, *keys: str) -> None:
        for key, version, _ in await self.versions():
            if key in keys:
                await self.s3("DeleteObject", Key=key, VersionId=version)

    async def keys(self) -> list[str]:
        return [each["Key"] for each in (await self.s3("ListObjectsV2")).get("Contents", ())]

    async def versions(self) -> list[tuple[str, str, bytes | None]]:
        """Return the key, id and body of each version in the bucket. A delete marker's body is None."""
        listed, found = await self.s3("ListObjectVersions"), []
        for each in listed.get("Versions", ()):
            response = await self.s3("GetObject", Key=each["Key"], VersionId=each["VersionId"])
            found.append((each["Key"], each["VersionId"], response.get("Body", b"")))
        return found + [(each["Key"], each["VersionId"], None) for each in listed.get("DeleteMarkers", ())]

    async def is_archived(self, key: str) -> bool:
        return any(each.endswith(f"{BUCKET}/{key}") for each in await self.operator.deployment.archived())

    async def attach(self) -> None:
        await origins.attach(self.operator, BUCKET, FIRST, "write_through")
        await asyncio.sleep(A_WHILE_S)

    async def detach(self, how: str) -> None:
        await self.operator.detach(BUCKET, how, waits=False)
        await self.until_detached()

    async def until_detached(self) -> None:
        await self.operator.await_detached(BUCKET)
        await self.operator.call("admin:SaveCheckpoint")

    async def survives_loss(self) -> list[tuple[str, str, bytes | None]]:
        """Lose the site. Its successor must have the same versions, which are returned."""
        keys, versions = await self.keys(), await self.versions()
        await lose_site_now(self.operator)
        expect("the keys after the recovery", await self.keys(), keys)
        expect("the versions after the recovery", await self.versions(), versions)
        return versions


def follow(script: Callable[[Site], Awaitable[None]], *features: str) -> None:
    """Run a script in the place of the model's last check."""

    async def finish(driver: Driver) -> None:
        await script(Site(ModelOperator(driver.deployment, driver.requests, driver.state)))

    with patch.object(Driver, "finish", finish):
        replay(replace(SETUP, features=SETUP.features + features))


def stuck_at(start: str) -> Any:
    """Return a context in which transfers of keys with the prefix `start` fail, unless their origin is abandoned."""
    transfer = Transferrer._transfer

    async def unless_stuck(transferrer: Transferrer, path: str) -> None:
        if f"{BUCKET}/{start}" in path and (await transferrer.resolver.route(path)).transfer != "abandon":
            raise Overloaded("stuck")
        await transfer(transferrer, path)

    return patch.object(Transferrer, "_transfer", unless_stuck)
