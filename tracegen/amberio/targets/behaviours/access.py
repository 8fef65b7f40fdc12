"""Drives `IamApi`, `Directory` and `AccountStore` through spec/access/models/AccessWalk.tla."""

from typing import Any, Final

from impl.access.auth import Verifier
from impl.access.credentials import Credential, Credentials, Identity, KeyRing
from impl.access.iam.account import Account
from impl.access.iam.directory import Directory
from impl.access.iam.records import AccessKey
from impl.access.iam.store import START
from impl.access.names import account_id
from impl.access.policy_conditions import BACKGROUND, RequestProperties
from impl.api.iam.api import IamApi
from impl.api.iam.call import IamCall
from impl.api.iam.wire import Parameters
from impl.base.model import Ballot, Head
from impl.config.storage import KeySettings
from impl.keys.cluster_keys import ClusterKeys
from impl.keys.master import MasterKeys
from impl.node.coordinator.read_leases import ReadLeases
from impl.node.coordinator.reader import ChosenHead
from impl.protocol.messages import LEASE_S
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import (
    Action,
    Adapter,
    Process,
    SteppedNode,
    cut_off,
)

OWNER: Final = Identity("owner-key", "owner")
REGISTER: Final = START + account_id(OWNER.name)
POLICY: Final = '{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "iam:*", "Resource": "*"}]}'


class _LeaseHolder(SteppedNode):
    """A node that reads only from its read leases. It reaches the replicas only in the spec's step `Contact`."""

    def __init__(self, adapter: Adapter) -> None:
        super().__init__(adapter)
        self.leases = ReadLeases(adapter.clock, self.advanced)

    async def head(self, path: str) -> Head | None:
        return await self.leases.head(path, cut_off)


class AccessAdapter(Adapter):
    """The adapter that replays AccessWalk.tla on the code that manages and looks up access keys.

    Each key of the spec belongs to a user of the same name, and has one session. Each IAM call is a `Process` with its
    own `Directory`, as if it ran on a node of its own.
    """

    def __init__(self, sim: Simulation, nodes: set[int], keys: set[str]) -> None:
        super().__init__(sim)
        self._holders = {node: _LeaseHolder(self) for node in nodes}
        self._directories = {node: self._directory(holder) for node, holder in self._holders.items()}
        self._observer = self._directory(self.node)
        self._users = {key: sim.run(self._create_user(key)) for key in sorted(keys)}
        self._sessions = {key: sim.run(self._observer.vend(user, None, 3600)) for key, user in self._users.items()}
        self._calls = {(key, on): self._authenticated(key, on) for key in self._users for on in (False, True)}
        self._setup_writes = self.heads[REGISTER].generation - 1
        self._request, self._signed_with = "idle", ("", "")

    def take_action(self, action: Action) -> None:
        match action:
            case "Tick", bound:
                self.clock.elapsed_s += LEASE_S / bound
            case "Contact", node:
                self._holders[node].leases.release(REGISTER)
                self.sim.run(self._holders[node].leases.head(REGISTER, self._granted))
            case "Release", node:
                self._holders[node].leases.release(REGISTER)
            case "Authorize", call:
                self._calls[call].step(self._calls[call].status)  # a read, or the write that conflicts
                self._calls[call].run_to(f"put {REGISTER}")
            case "Deny", call:
                self._calls[call].run_to("InvalidAccessKeyId")
            case "Commit" | "Respond", call:
                self._calls[call].run_to("done")
            case "Begin", key, is_session:
                signer = self._sessions[key] if is_session else self._users[key]
                self._request, self._signed_with = "begun", (signer.access_key_id, signer.token)
            case "Lookup", node:
                lookup = Process(self.sim, self._directories[node].credential(*self._signed_with))
                lookup.require("done", "InvalidAccessKeyId", "InvalidToken")
                self._request = "admitted" if lookup.is_at("done") else "idle"
            case "FailLookup", node:
                Process(self.sim, self._directories[node].credential(*self._signed_with)).require("NoQuorum")

    def state(self) -> dict[str, object]:
        account = self.sim.run(self._observer.accounts.open(OWNER.name)).account
        active = {key for key, user in self._users.items() if account.get(AccessKey, user.access_key_id).is_active}
        return {
            "account": {"generation": self.heads[REGISTER].generation - self._setup_writes, "active": active},
            "request": self._request,
            "committed": {call for call, process in self._calls.items() if process.is_at("done")},
        }

    def _authenticated(self, key: str, activates: bool) -> Process:
        """Start an UpdateAccessKey call that activates or deactivates a key, and run it past authentication.

        A user activates its own key, and the account's owner deactivates it. In every second behaviour, an activation
        also performs the first of the two reads of the step `Authorize` here, ahead of time.
        """
        user = self._users[key]
        caller, status = (user, "Active") if activates else (OWNER, "Inactive")
        update = self._call(caller, "UpdateAccessKey", UserName=key, AccessKeyId=user.access_key_id, Status=status)
        process = Process(self.sim, update)
        for _ in range(1 + self.sim.seed % 2 if activates else 0):
            process.step(f"read {REGISTER}")
        return process

    async def _create_user(self, name: str) -> Identity:
        await self._call(OWNER, "CreateUser", UserName=name)
        await self._call(OWNER, "PutUserPolicy", UserName=name, PolicyName="all", PolicyDocument=POLICY)
        created = await self._call(OWNER, "CreateAccessKey", UserName=name)
        return (await self._observer.credential(created["AccessKey"]["AccessKeyId"])).identity

    async def _call(self, caller: Identity, action: str, **given: str) -> Any:
        directory, properties = self._directory(self.node), RequestProperties(self.clock.now_ms(), None, BACKGROUND)
        issuer_client: Any = None  # there are no issuers
        api = IamApi(self.node, Verifier(directory.ring, None, self.clock, directory=directory), (), issuer_client)
        return await api.run(IamCall(f"iam:{action}", caller, properties, Parameters(given), Account(""), self.random))

    def _directory(self, node: SteppedNode) -> Directory:
        ring, keys = KeyRing(Credentials([Credential(OWNER, "secret")])), MasterKeys([KeySettings(secret="master")])
        return Directory(node, ring, ClusterKeys(node, keys), self.clock, self.random)

    async def _granted(self, path: str) -> ChosenHead:
        return ChosenHead(self.heads[path], Ballot(1, "n1"), "", self.clock.monotonic_s(), is_granted=True)
