"""A node that requires authentication in each of its APIs."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from integration.support.cluster import Nodes, Reply

ACCOUNTS = ("alice", "bob", "root")


def token(access_key_id: str) -> str:
    """The bearer token of a key."""
    return f"{access_key_id}-token-0123456789"


@dataclass
class ClosedNodes(Nodes):
    """A node that requires authentication."""

    def sections(self) -> dict[str, object]:
        self.write_keys({f"AKIA{name.upper()}": name for name in ACCOUNTS})
        archived = self.root / "archive"
        archived.mkdir(exist_ok=True)
        archive = {"archive_type": "directory", "mode": "write_back", "directory": {"path": str(archived)}}
        return {"native": {}, "monitoring": {}, "archive": archive, "s3": {"credentials_file": str(self.keys)}}

    @property
    def keys(self) -> Path:
        """The file of access keys."""
        return self.root / "keys.yaml"

    def write_keys(self, accounts: Mapping[str, str]) -> None:
        """Replace the file of keys with these, each for an account. The key of `root` may do everything."""
        keys = [
            {"access_key_id": key, "secret": f"{key}-secret", "name": name, "token": token(key), "root": name == "root"}
            for key, name in accounts.items()
        ]
        self.keys.touch(0o600)
        self.keys.write_text(json.dumps({"keys": keys}))

    def ask_as(
        self,
        name: str,
        method: str,
        target: str,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Reply:
        """Send a request as one of ACCOUNTS; with any other name, send it anonymously."""
        proof = {"Authorization": f"Bearer {token(f'AKIA{name.upper()}')}"} if name in ACCOUNTS else {}
        return self.ask("n1", method, target, body, {**proof, **(headers or {})})

    def _reaches_others(self, node: str) -> bool:
        return True
