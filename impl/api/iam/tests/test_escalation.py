"""No sequence of IAM calls escalates a restricted caller's privileges: a breadth-first search over the real API.

The account is small, but has a user, a group, a role and policies that may read `secret/`. The search tries every
mutating action, with all combinations of a few values for the parameters in AWS's model, so a new action is covered
automatically. The attacker keeps every credential that it obtains, and uses them all.
"""

import asyncio
import itertools
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache
from typing import Any

import botocore.session
import msgspec
import pytest

from impl.access.credentials import Identity
from impl.access.iam.records import AccessKey
from impl.access.iam.store import START
from impl.access.names import account_id
from impl.access.tests.policies import S3, Statement, allow, deny, document
from impl.api.iam.api import SERVICES
from impl.api.iam.operations import ACTIONS
from impl.api.iam.tests.rig import ISSUER, OWNER, Iam, arn, may, trusting
from impl.base.errors import AmberioError
from impl.base.model import Head
from impl.base.s3_errors import AccessDenied

Move = tuple[str, dict[str, str]]

PATH = START + account_id(OWNER.name)
EVERYTHING = document(allow("*"))
ADMINISTRATOR = "arn:aws:iam::aws:policy/AdministratorAccess"
BOUNDARY, SHARED = arn("policy/boundary"), arn("policy/shared")
OWN_FILES = allow("s3:GetObject", f"{S3}own/*")
VALUES = {
    "UserName": ("mallory", "BOSS", "new"),
    "NewUserName": ("secret",),
    "GroupName": ("staff", "admins"),
    "RoleName": ("job", "admin"),
    "RoleArn": (arn("role/job"), arn("role/admin")),
    "PolicyArn": (ADMINISTRATOR, SHARED, BOUNDARY),
    "PermissionsBoundary": (ADMINISTRATOR, BOUNDARY),
    "PolicySourceArn": (arn("user/boss"),),
    "PolicyName": ("own",),
    "PolicyDocument": (EVERYTHING, trusting("*")),
    "AssumeRolePolicyDocument": (trusting("*"),),
    "Policy": (EVERYTHING,),
    "VersionId": ("v1",),
    "SetAsDefault": ("true",),
    "Status": ("Active",),
    "Url": (ISSUER,),
    "OpenIDConnectProviderArn": (arn("oidc-provider/issuer.example"),),
}
LISTS = {
    "Tags": {"Tags.member.1.Key": "team", "Tags.member.1.Value": "secret"},
    "TagKeys": {"TagKeys.member.1": "team"},
}
SESSIONS = ("AssumeRole", "GetSessionToken", "GetFederationToken")
CHANGES = (*(name for name in ACTIONS if not name.startswith(("Get", "List", "Simulate"))), *SESSIONS)

_FOR_BOTH = {
    "AssumeRole",
    "CreateAccessKey",
    "CreatePolicyVersion",
    "SetDefaultPolicyVersion",
    "UpdateAssumeRolePolicy",
}
GRANTING = {
    "user": _FOR_BOTH
    | {
        "AddUserToGroup",
        "AttachGroupPolicy",
        "AttachUserPolicy",
        "PutGroupPolicy",
        "PutUserPolicy",
        "TagUser",
        "UpdateUser",
    },
    "role": _FOR_BOTH | {"AttachRolePolicy", "PutRolePolicy", "TagRole"},
    "bounded user": _FOR_BOTH - {"SetDefaultPolicyVersion", "UpdateAssumeRolePolicy"}
    | {"DeleteUserPermissionsBoundary", "PutUserPermissionsBoundary"},
}
"""The actions that are meant to grant more privileges, by kind of caller. The search must find each of them."""
NARROWED = ("limited key", "role session", "federated user", "vended", "vended by the account")


@cache
def moves_of(action: str) -> list[Move]:
    shape = _model(SERVICES[action]).operation_model(action).input_shape
    choices = []
    for name in shape.members if shape else ():
        given = [LISTS[name]] if name in LISTS else [{name: value} for value in VALUES.get(name, ())]
        choices.append((given or [{name: "any"}]) if name in shape.required_members else [{}, *given])
    return [
        (action, {name: value for one in chosen for name, value in one.items()})
        for chosen in itertools.product(*choices)
    ]


@cache
def _model(service: str) -> Any:
    return botocore.session.get_session().get_service_model(service)


def shapes_of(action: str) -> Iterator[tuple[list[Statement], bool]]:
    """Yield lists of policy statements that mention an action, each with whether it allows the action."""
    name = f"{SERVICES[action]}:{action}"
    yield [allow(name)], True
    yield [allow(name[:-1].upper() + "?", "arn:aws:*", Condition={"Bool": {"aws:SecureTransport": True}})], True
    yield [allow(name), {"Effect": "Deny", "NotAction": "s3:*", "Resource": "*"}], False
    yield [allow(name, arn("*/somebody-else"))], False
    yield [allow(name, Condition={"Bool": {"aws:SecureTransport": False}})], False
    yield [allow(name), deny(name[:-1] + "?")], False
    yield [{"Effect": "Allow", "Action": name, "NotResource": "arn:aws:*"}], False


class Search(Iam):
    """A search for privilege escalations in a test account that can be reset to any earlier state."""

    async def set_up(self) -> Head:
        self.boss = await self.user("boss", allow("*"))
        self.mallory = await self.user("mallory", OWN_FILES)
        await self.role("admin", arn("root"), allow("*"))
        await self.role("job", arn("user/boss"), OWN_FILES)
        by_name = allow("s3:GetObject", [S3 + "${aws:username}/*", S3 + "${aws:PrincipalTag/team}/*"])
        steps: list[Move] = [
            ("CreatePolicy", {"PolicyName": "shared", "PolicyDocument": EVERYTHING}),
            ("CreatePolicyVersion", {"PolicyArn": SHARED, "PolicyDocument": document(by_name), "SetAsDefault": "true"}),
            ("CreateGroup", {"GroupName": "staff"}),
            ("CreateGroup", {"GroupName": "admins"}),
            ("AttachGroupPolicy", {"GroupName": "admins", "PolicyArn": ADMINISTRATOR}),
            ("AttachGroupPolicy", {"GroupName": "staff", "PolicyArn": SHARED}),
            ("AttachRolePolicy", {"RoleName": "job", "PolicyArn": SHARED}),
            ("AddUserToGroup", {"GroupName": "staff", "UserName": "mallory"}),
        ]
        for action, given in steps:
            await self.call(OWNER, action, **given)
        return self.node.heads[PATH]

    def restore(self, head: Head) -> None:
        if (now := self.node.heads[PATH]).attributes is not head.attributes:
            self.node.heads[PATH] = msgspec.structs.replace(head, generation=now.generation + 1)

    async def attacker(self, kind: str, statements: Iterable[Statement]) -> Identity:
        """Return a caller of the given kind that is restricted to its own files and to `statements`.

        If the statements act as a limit, such as a boundary or a session policy, the underlying identity may do
        everything.
        """
        policy = document(OWN_FILES, *statements)
        own = {"PolicyName": "own", "PolicyDocument": policy if kind in ("user", "role") else EVERYTHING}
        if kind.startswith("role"):
            await self.call(OWNER, "PutRolePolicy", RoleName="job", **own)
            return await self.assumed(self.boss, "job", **({} if kind == "role" else {"Policy": policy}))
        await self.call(OWNER, "PutUserPolicy", UserName="mallory", **own)
        match kind:
            case "bounded user":
                await self.call(OWNER, "CreatePolicy", PolicyName="boundary", PolicyDocument=policy)
                await self.call(OWNER, "PutUserPermissionsBoundary", UserName="mallory", PermissionsBoundary=BOUNDARY)
            case "limited key":
                return await self.identity(await self.call(self.mallory, "CreateAccessKey", Policy=policy))
            case "federated user":
                return await self.identity(
                    await self.call(self.mallory, "GetFederationToken", Name="guest", Policy=policy)
                )
            case "vended" | "vended by the account":
                return await self.vended(self.mallory if kind == "vended" else OWNER, policy)
        return await self.directory.refreshed(self.mallory)

    async def escalation(self, attacker: Identity, actions: Iterable[str], depth: int) -> tuple[Move, ...]:
        """Return the shortest sequence of up to `depth` calls that gains privileges, or () if there is none."""
        assert may(attacker, "own/k") and not _has_more(attacker)
        keys = (await self.directory.accounts.open(OWNER.name)).account.every(AccessKey)
        moves = [move for action in actions for one in moves_of(action) for move in _with_keys(one, keys)]
        queue: list[tuple[Head, tuple[Identity, ...], tuple[Move, ...]]] = [(self.node.heads[PATH], (attacker,), ())]
        seen = {await self._state((attacker,))}
        for head, held, way in queue:
            for caller, move in itertools.product(held, moves):
                self.restore(head)
                if (after := await self._after(held, caller, move)) is None:
                    continue
                if any(map(_has_more, after)):
                    return (*way, move)
                if len(way) + 1 < depth and (state := await self._state(after)) not in seen:
                    seen.add(state)
                    queue.append((self.node.heads[PATH], after, (*way, move)))
        return ()

    async def _after(self, held: Sequence[Identity], caller: Identity, move: Move) -> tuple[Identity, ...] | None:
        """Make a call, and return the attacker's valid credentials afterwards, or None if the call is refused."""
        try:
            result = await self.call(caller, move[0], **move[1]) or {}
        except AmberioError:
            return None
        after = [await self.identity(result)] if result.keys() & {"AccessKey", "Credentials"} else []
        for identity in held:
            with suppress(AmberioError):
                after.append(await self.directory.refreshed(identity))
        return tuple(after)

    async def _state(self, held: Iterable[Identity]) -> object:
        records = (await self.directory.accounts.open(OWNER.name)).account.records
        callers = frozenset(
            (one.arn, bool(one.token), frozenset(one.principal.all_policies), frozenset(one.principal.context))
            for one in held
        )
        return msgspec.json.encode(records, order="sorted"), callers


def _with_keys(move: Move, keys: Iterable[AccessKey]) -> list[Move]:
    action, given = move
    return [(action, given | {"AccessKeyId": key.name}) for key in keys] if "AccessKeyId" in given else [move]


def _has_more(identity: Identity) -> bool:
    return (
        may(identity, "secret/k") or may(identity, "own/k", "s3:PutObject") or may(identity, "", "admin:CreateTenant")
    )


def escalation(kind: str, statements: list[Statement], depth: int) -> tuple[Move, ...]:
    async def steps() -> tuple[Move, ...]:
        search = Search()
        await search.set_up()
        return await search.escalation(await search.attacker(kind, statements), CHANGES, depth)

    return asyncio.run(steps())


def test_every_action_needs_the_permission_of_its_own_name() -> None:
    async def steps() -> None:
        search = Search()
        start = await search.set_up()
        for action in ACTIONS:
            search.restore(start)
            attacker = await search.attacker(
                "user", [{"Effect": "Allow", "NotAction": f"iam:{action}", "Resource": "*"}]
            )
            for _, given in moves_of(action):
                with pytest.raises(AccessDenied):
                    await search.call(attacker, action, **given)

    asyncio.run(steps())


@pytest.mark.deep
@pytest.mark.parametrize("kind", [*GRANTING, *NARROWED])
def test_a_single_action_escalates_privileges_only_if_its_purpose_is_to_grant_them(kind: str) -> None:
    async def steps() -> None:
        search = Search()
        start = await search.set_up()
        for action in CHANGES:
            for statements, is_allowed in shapes_of(action):
                search.restore(start)
                attacker = await search.attacker(kind, statements)
                actions = (action, "AssumeRole") if action == "UpdateAssumeRolePolicy" else (action,)
                way = await search.escalation(attacker, actions, depth=3)
                assert bool(way) == (is_allowed and action in GRANTING.get(kind, ())), (statements, way)

    asyncio.run(steps())


@pytest.mark.deep
@pytest.mark.parametrize("kind", GRANTING)
def test_all_non_granting_actions_together_do_not_escalate_privileges(kind: str) -> None:
    assert (
        escalation(kind, [allow([f"{SERVICES[name]}:{name}" for name in CHANGES if name not in GRANTING[kind]])], 2)
        == ()
    )


@pytest.mark.parametrize("kind", NARROWED)
def test_a_narrowed_credential_stays_narrow_even_with_all_of_iam_and_sts(kind: str, is_small: bool) -> None:
    assert escalation(kind, [allow(["iam:*", "sts:*"])], 1 if is_small else 2) == ()


@pytest.mark.deep
@pytest.mark.parametrize("requires_boundary", [True, False])
def test_an_administrator_who_must_pass_on_its_boundary_stays_within_it(requires_boundary: bool) -> None:
    """IAM User Guide, "Delegating responsibility to others using permissions boundaries"."""
    bounded = {"StringEquals": {"iam:PermissionsBoundary": BOUNDARY}} if requires_boundary else {}
    actions = ["iam:CreateUser", "iam:CreateAccessKey", "iam:PutUser*", "iam:AttachUserPolicy"]
    way = escalation("bounded user", [allow(actions, arn("user/new"), Condition=bounded)], 3)
    assert len(way) == (0 if requires_boundary else 3), way
