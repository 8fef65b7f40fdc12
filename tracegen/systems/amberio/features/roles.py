"""Deletes roles that another account has assumed, and creates them again. Their sessions must end, permanently."""

import json
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import urlencode

from tracegen.core.errors import HarnessError
from tracegen.systems.amberio.features.workload import FeatureWorkload
from tracegen.systems.amberio.node_config import GUEST_KEY, KEY
from tracegen.systems.amberio.workload.revocations import headers_of

TRIES: Final = 4
"""How often a session is used at each step, so that most nodes have it in their cache."""
_ASSUME: Final = {"Effect": "Allow", "Action": "sts:AssumeRole"}
AS_HOST, AS_GUEST = ({"x-access-key": key["access_key_id"], "x-secret-key": key["secret"]} for key in (KEY, GUEST_KEY))


class RolesWorkload(FeatureWorkload):
    """Each iteration has a role of its own. The guest's account never changes, so only the host's can end a session."""

    async def prepare(self) -> None:
        """Create the guest's user."""
        self._ended = 0
        policy = json.dumps({"Statement": _ASSUME | {"Resource": "*"}})
        user = await self._call(AS_GUEST, "CreateUser", UserName="visitor")
        await self._call(AS_GUEST, "PutUserPolicy", UserName="visitor", PolicyName="own", PolicyDocument=policy)
        key = await self._call(AS_GUEST, "CreateAccessKey", UserName="visitor")
        if user is None or key is None:
            raise HarnessError("the guest's user cannot be created, though there is no fault yet")
        self._visitor = headers_of(key["AccessKey"])
        self._trust = json.dumps({"Statement": {**_ASSUME, "Principal": {"AWS": user["User"]["Arn"]}}})

    async def iteration(self, number: int) -> None:
        """See `FeatureWorkload`."""
        name = f"role-{number}"
        if (made := await self._create(name)) is None:
            return
        assumed = await self._call(self._visitor, "AssumeRole", RoleArn=made["Role"]["Arn"], RoleSessionName="workload")
        if assumed is None or not await self._is_admitted(session := headers_of(assumed["Credentials"])):
            return
        if await self._call(AS_HOST, "DeleteRole", RoleName=name) is None:
            return
        self._ended += 1
        if await self._is_admitted(session):
            self.findings.append(f"a session of {name} is admitted after the role was deleted")
        elif await self._create(name) and await self._is_admitted(session):
            self.findings.append(f"a session of the deleted {name} is admitted as the new role of that name")

    async def outstanding(self) -> list[str]:
        """The workload has tested something."""
        return [] if self._ended else ["no role with a working session was ever deleted"]

    async def _create(self, name: str) -> Any:
        return await self._call(AS_HOST, "CreateRole", RoleName=name, AssumeRolePolicyDocument=self._trust)

    async def _is_admitted(self, session: Mapping[str, str]) -> bool:
        results = [await self._call(session, "GetCallerIdentity") for _ in range(TRIES)]
        return any(results)

    async def _call(self, caller: Mapping[str, str], action: str, **parameters: str) -> Any:
        """The result; None after a refusal, or without a response."""
        form = urlencode({"Action": action, **parameters})
        response = await self.ask("POST", "/", form, {"accept": "application/json", **caller})
        return json.loads(response.body) if response.status == 200 else None
