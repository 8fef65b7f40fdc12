"""Keys and rights are granted and revoked during the load and the faults, while their holders try them at every node.

The responses are checked by the invariants of Access.tla: a request that begins after a revocation was answered is not
admitted, and one that ends before the revocation was sent is not refused. Each holder races its own revocation with a
call that would undo it.
"""

import asyncio
import itertools
import json
import random
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import urlencode

from tracegen.core.cluster import Response
from tracegen.core.workload import LoadPhase, Workload
from tracegen.systems.amberio.node_config import KEY
from tracegen.systems.amberio.scripting import send_once
from tracegen.systems.amberio.workload.client import Shared

Keys = Mapping[str, str]
"""Credentials, as IAM and STS return them."""

ADMINISTRATORS: Final = 2
ROUND_S: Final = 0.25
PROBE_S: Final = 0.05
RECENT: Final = 6
"""How many of the newest holders are tried during the load."""
FINAL_TRIES: Final = 100
POLICY: Final = json.dumps({"Statement": {"Effect": "Allow", "Action": "iam:*", "Resource": "*"}}).ljust(9000)
"""Padded, so that the account soon needs new snapshots, and then parts."""

_OWNER: Final = {"AccessKeyId": KEY["access_key_id"], "SecretAccessKey": KEY["secret"]}
_HEADERS: Final = {
    "AccessKeyId": "x-access-key",
    "SecretAccessKey": "x-secret-key",
    "SessionToken": "x-amz-security-token",
}
_REFUSALS: Final = (b"AccessDenied", b"InvalidAccessKeyId", b"InvalidClientTokenId", b"InvalidToken")


@dataclass
class _Holder:
    """A user with a key, a session and a policy. `revoked_by` is the action that will take one of them away."""

    name: str
    key: Keys
    session: Keys
    revoked_by: str
    is_sent: bool = False
    is_acknowledged: bool = False


class Revocations(Workload):
    """The administrators and the holders of one run."""

    def __init__(self, shared: Shared, duration_s: float) -> None:
        self._duration_s = duration_s
        self._shared = shared
        self._rng = random.Random(f"{shared.seed}/revocations")
        self._numbers = itertools.count()
        self._holders: list[_Holder] = []
        self._problems: dict[str, str] = {}
        self._end_s = 0.0

    def has_enough_load(self) -> bool:
        """Has any revocation been acknowledged?"""
        return any(holder.is_acknowledged for holder in self._holders)

    async def run(self, phase: LoadPhase) -> None:
        self._phase = phase
        self._end_s = asyncio.get_running_loop().time() + self._duration_s
        administrators = (self._administer() for _ in range(ADMINISTRATORS))
        await asyncio.gather(*administrators, *map(self._keep_trying, self._shared.cluster.nodes))

    async def final(self) -> list[str]:
        """Once all faults are healed, try everything at every node. Returns the first problem of each node."""
        for holder, node in itertools.product(self._holders, self._shared.cluster.nodes):
            for _ in range(FINAL_TRIES):
                if node in self._problems or await self._try(holder, node):
                    break
                await asyncio.sleep(PROBE_S)
            else:
                self._problems[node] = f"{node} neither admits nor refuses {holder.name}, though all faults are healed"
        unproven = [] if self.has_enough_load() else ["no revocation was ever answered"]
        return [*self._problems.values(), *unproven]

    async def _administer(self) -> None:
        while await self._goes_on(ROUND_S):
            live = [holder for holder in self._holders if not holder.is_sent]
            await (self._revoke(live[0]) if len(live) >= RECENT // 2 else self._grant())

    async def _grant(self) -> None:
        """A call without a response may take effect at any later time, so its user is given up."""
        name, node = f"user-{next(self._numbers)}", self._any_node()
        steps = {
            "CreateUser": {},
            "PutUserPolicy": {"PolicyName": "own", "PolicyDocument": POLICY},
            "CreateAccessKey": {},
        }
        for action, more in steps.items():
            if (made := _result(await self._call(node, _OWNER, action, UserName=name, **more))) is None:
                return
        if session := _result(await self._call(node, made["AccessKey"], "GetSessionToken")):
            how = self._rng.choice(("UpdateAccessKey", "DeleteAccessKey", "DeleteUserPolicy"))
            self._holders.append(_Holder(name, made["AccessKey"], session["Credentials"], how))

    async def _revoke(self, holder: _Holder) -> None:
        about = {"UserName": holder.name}
        if holder.revoked_by == "DeleteUserPolicy":
            about["PolicyName"] = "own"
            undo = self._call(self._any_node(), holder.key, "PutUserPolicy", PolicyDocument=POLICY, **about)
        else:
            about["AccessKeyId"] = holder.key["AccessKeyId"]
            undo = self._call(self._any_node(), holder.key, "UpdateAccessKey", Status="Active", **about)
        if holder.revoked_by == "UpdateAccessKey":
            about["Status"] = "Inactive"

        async def revoke() -> None:
            holder.is_acknowledged = (
                _result(await self._call(self._any_node(), _OWNER, holder.revoked_by, **about)) == {}
            )

        holder.is_sent = True
        await asyncio.gather(revoke(), undo)

    async def _keep_trying(self, node: str) -> None:
        """Without waiting for responses, so that a node that is cut off gets as many requests as the others."""
        async with asyncio.TaskGroup() as tasks:
            while await self._goes_on(PROBE_S):
                if self._holders:
                    tasks.create_task(self._try(self._rng.choice(self._holders[-RECENT:]), node))

    async def _try(self, holder: _Holder, node: str) -> bool:
        """Returns whether the node has decided."""
        is_late = holder.is_acknowledged
        if holder.revoked_by == "DeleteUserPolicy":
            response = await self._call(node, holder.key, "GetUser")
        else:  # malformed, which S3 notices after it has admitted the caller, and without reading anything else
            response = await self._ask(node, self._rng.choice((holder.key, holder.session)), "/?max-buckets=0", None)
        if response is None:
            return False
        is_admitted = response.status == 200 or b"max-buckets must be" in response.body
        is_refused = any(code in response.body for code in _REFUSALS)
        if is_admitted and is_late:
            self._problems.setdefault(node, f"{node} admitted {holder.name} after {holder.revoked_by} was answered")
        if is_refused and not holder.is_sent:
            self._problems.setdefault(node, f"{node} refused {holder.name}, whose key and policy were acknowledged")
        return is_admitted or is_refused

    async def _call(self, node: str, keys: Keys, action: str, **parameters: str) -> Response | None:
        return await self._ask(node, keys, "/", urlencode({"Action": action, **parameters}).encode())

    async def _ask(self, node: str, keys: Keys, target: str, form: bytes | None) -> Response | None:
        headers = {"accept": "application/json", **headers_of(keys)}
        method, deadline_s = "POST" if form else "GET", self._shared.workload.deadline_s
        return await send_once(self._shared.cluster, node, method, target, form, headers, deadline_s)

    async def _goes_on(self, mean_pause_s: float) -> bool:
        await asyncio.sleep(self._rng.uniform(0, 2 * mean_pause_s))
        return asyncio.get_running_loop().time() < self._end_s or self._phase.is_load_extended()

    def _any_node(self) -> str:
        return self._rng.choice(self._shared.cluster.nodes)


def headers_of(keys: Keys) -> dict[str, str]:
    """The headers that send these credentials as simple keys."""
    return {header: keys[name] for name, header in _HEADERS.items() if name in keys}


def _result(response: Response | None) -> Any:
    return json.loads(response.body) if response is not None and response.status == 200 else None
