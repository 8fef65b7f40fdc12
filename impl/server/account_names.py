"""Keeps the name of a former account from being given to somebody else in the credentials file.

Buckets, policies and IAM users refer to an account by its name, so a new account with an old name would inherit them.
The cluster does not store the accounts of the file, of which each node has its own copy. So each node notes the names
that its copy has had in `accounts.json`, with a fingerprint of each key that they had last.

- A name that stays in the file is the same account, however its keys change.
- A name that has left the file may return only with one of its last keys. Otherwise its keys are withheld.
  The rest of the file still applies, because it may revoke other keys.
- A name that enters the file may belong to a tenant, or to an account that left before the node began its notes. Its
  keys are withheld until the cluster has been asked. Root keys work in the meantime, as an outage may need them.
- A node without notes accepts all names in its file.

An entry with `inherit: true` takes over a former account of the file on purpose. Nothing takes over a tenant.
"""

import asyncio
import hmac
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
import structlog

from impl.access.credentials import Credentials
from impl.access.iam.records import DeletedTenant, Tenant
from impl.access.names import account_id
from impl.base.background import BackgroundTask, Job
from impl.base.errors import ConfigError
from impl.config.settings import Settings
from impl.server.process import first_of
from impl.server.server import Server
from impl.services.rules import bucket as buckets
from impl.services.stores import walk_stores
from impl.storage.layout import ACCOUNTS

RETRY_S: Final = 2.0
_REMEDY: Final = "use another name, or add `inherit: true` to hand over that account's buckets, users and rights"
log = structlog.get_logger("amberio")


class AccountNotes(msgspec.Struct, frozen=True):
    """The content of `accounts.json`: the time of the first note, and the fingerprints of each account's last keys."""

    since_ms: int
    present: dict[str, list[str]]
    former: dict[str, list[str]] = {}


class AccountNames(Job):
    """The job that decides which keys of the credentials file a node admits, and keeps the notes on its disks.

    The job does nothing until `attach` is called.
    """

    def __init__(self, settings: Settings, directories: Iterable[Path]) -> None:
        self._secret = settings.auth.cluster_secret.encode()
        self._reload: Callable[[], Awaitable[object]]
        self._notes = self._saved = _saved_notes(directories)
        self._listed: Credentials | None = None
        self._refused: dict[str, str] = {}
        self._server: Server
        self._has_work = asyncio.Event()
        self._is_attached = asyncio.Event()
        self.tasks = (BackgroundTask("account names", self._run_pass, self._wait, waits_first=True),)

    def attach(self, server: Server, reload: Callable[[], Awaitable[object]]) -> None:
        """Let the job ask a server that has started, and write to its disks. `reload` must call `admit`."""
        self._server, self._reload = server, reload
        self._is_attached.set()

    def check(self, keys: Credentials | None) -> None:
        """Raise ConfigError if a credentials file reuses the name of a former account."""
        for name, reason in self._reused(keys).items():
            raise ConfigError(f"s3.credentials_file: the keys of {name} are not admitted; {reason}")

    def admit(self, keys: Credentials | None, now_ms: int) -> Credentials | None:
        """Note the accounts in the credentials file, and return its keys without those that are withheld."""
        self._listed, listed = keys, self._fingerprints(keys)
        if self._notes is not None:
            known = self._notes.former | self._notes.present
            present = {name: each for name, each in listed.items() if name in self._notes.present}
            former = {name: each for name, each in known.items() if name not in present}
            self._notes = AccountNotes(self._notes.since_ms, present, former)
        elif keys is not None:
            self._notes = AccountNotes(now_ms, listed)
        self._has_work.set()
        if keys is None or self._notes is None:
            return None
        refused = self._refused | self._reused(keys)
        return Credentials(
            key
            for key in keys
            if key.identity.name in self._notes.present or (key.identity.root and key.identity.name not in refused)
        )

    async def _wait(self) -> None:
        await self._is_attached.wait()
        is_unfinished = self.tasks[0].is_due or self._notes != self._saved
        await first_of(self._has_work, timeout_s=RETRY_S if is_unfinished else None)
        self._has_work.clear()

    async def _run_pass(self) -> None:
        if (notes := self._notes) is None:
            return
        if notes != self._saved:
            await asyncio.to_thread(self._save, notes)
        keys, cleared, refused = self._listed or Credentials(()), {}, self._reused(self._listed)
        for name, fingerprints in self._fingerprints(keys).items():
            if name not in notes.present and name not in refused:
                if reason := await self._why_taken(name, name in keys.heirs or name in notes.former, notes.since_ms):
                    refused[name] = reason
                else:
                    cleared[name] = fingerprints
        if self._notes is notes and (cleared or refused != self._refused):  # after a reload, another pass follows
            for name, reason in refused.items():
                log.error("account refused", account=name, reason=reason)
            self._notes, self._refused = msgspec.structs.replace(notes, present=notes.present | cleared), refused
            self._has_work.set()
            await self._reload()

    def _reused(self, keys: Credentials | None) -> dict[str, str]:
        """Return the names that have returned to the file without one of their last keys, each with a message."""
        if keys is None or (notes := self._notes) is None:
            return {}
        returned = notes.former.keys() - notes.present.keys() - keys.heirs
        return {
            name: f"the name {name} belonged to a former account; {_REMEDY}"
            for name, fingerprints in self._fingerprints(keys).items()
            if name in returned and set(fingerprints).isdisjoint(notes.former[name])
        }

    async def _why_taken(self, name: str, inherits: bool, since_ms: int) -> str | None:
        """Return why a name that has entered the file cannot be used, or None if it can.

        What is younger than the notes does not count, because other nodes may have admitted the new account already.
        """
        account = await self._server.services.directory.stored_account(account_id(name))
        if account and (account.find(Tenant, name) or account.find(DeletedTenant, name)):
            return "the name is or was that of a tenant; use another name"
        if inherits:
            return None
        if account and any(0 < record.created_s < since_ms // 1000 for record in account.records.values()):
            return f"a former account with this name has left IAM records; {_REMEDY}"
        async for _, path, head in walk_stores(self._server.node, buckets.START):
            bucket = buckets.of_head(path.removeprefix(buckets.START), head)
            if bucket.owner == name and bucket.created_ms < since_ms:
                return f"a former account with this name owns the bucket {bucket.name}; {_REMEDY}"
        return None

    def _fingerprints(self, keys: Credentials | None) -> dict[str, list[str]]:
        """Return the fingerprints of the keys by account. They are keyed, so that nobody can test guesses on them."""
        found: dict[str, list[str]] = {}
        for key in keys or ():
            text = f"fingerprint {key.identity.access_key_id} {key.secret}".encode()
            found.setdefault(key.identity.name, []).append(hmac.digest(self._secret, text, "sha256")[:16].hex())
        return found

    def _save(self, notes: AccountNotes) -> None:
        """Write the notes to all disks. If a disk refuses, the notes count as unsaved, and are written again later."""
        failures = []
        for directory in self._server.runtime.context.directories.serving.values():
            try:
                directory.check()
                directory.disk.write_durably(directory.path / ACCOUNTS, [msgspec.json.encode(notes)])
            except OSError as error:
                failures.append(error)
        if not failures:
            self._saved = notes


def _saved_notes(directories: Iterable[Path]) -> AccountNotes | None:
    for directory in directories:
        with suppress(OSError, msgspec.DecodeError):
            return msgspec.json.decode((directory / ACCOUNTS).read_bytes(), type=AccountNotes)
    return None
