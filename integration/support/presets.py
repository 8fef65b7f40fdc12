"""The access keys and base configurations that several tests give to their clusters (`Nodes`).

In a setting's value, `$ROOT` stands for the cluster's directory.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

Sections = Mapping[str, Any]

KEYS = {"AKIAALICE": "alice-secret-0123456789", "AKIABOB": "bob-secret-0123456789"}
OPERATOR = ("AKIAOPERATOR", "operator-secret-0123456789")
ACCOUNTS = ("alice", "bob", "root")
MASTER_SECRET = "the secret of the key named payroll"
DIRECTORY_ARCHIVE = {"archive_type": "directory", "directory": {"path": "$ROOT/archive"}}


@dataclass(frozen=True)
class Preset:
    """The base setup of a test cluster: the entries of its credentials file, and its configuration sections."""

    keys: tuple[Mapping[str, Any], ...] = ()
    sections: Sections = field(default_factory=dict)

    def plus(self, **sections: object) -> "Preset":
        """Return a copy of this preset with the given configuration sections merged into it."""
        return Preset(self.keys, merged(self.sections, sections))


def merged(*trees: Sections) -> dict[str, Any]:
    """Merge nested configuration mappings recursively into a new dict, with later arguments taking precedence.

    A value of None resets a section or a setting to the server's default.
    """
    result: dict[str, Any] = {}
    for tree in trees:
        for key, value in tree.items():
            result[key] = merged(result.get(key) or {}, value) if isinstance(value, Mapping) else value
    return result


def token(access_key_id: str) -> str:
    """Return the bearer token that `account_key` gives to an access key."""
    return f"{access_key_id}-token-0123456789"


def account_key(key: str, name: str) -> dict[str, object]:
    """Return the credentials file entry for an access key of the account `name`.

    The secret is the key followed by "-secret". The account "root" gets a root key, which may do everything.
    """
    return {"access_key_id": key, "secret": f"{key}-secret", "name": name, "token": token(key), "root": name == "root"}


NATIVE = Preset()
"""The preset without access keys, in which only the native API can be used, and anyone may use it."""
ANONYMOUS_S3 = NATIVE.plus(s3={"anonymous": True})
S3 = Preset(tuple({"access_key_id": key, "secret": secret} for key, secret in KEYS.items()))
GRPC = S3.plus(s3={"simple_keys": True}, grpc={"enabled": True})
ENCRYPTING = S3.plus(
    s3={"customer_keys_without_tls": True, "part_bytes_min": 1},
    encryption={"keys": [{"name": "payroll", "secret": MASTER_SECRET}]},
)
IAM = Preset(
    ({"access_key_id": OPERATOR[0], "secret": OPERATOR[1], "name": "ops", "root": True},), {"s3": {"simple_keys": True}}
)
ADMINISTERED = Preset(tuple(account_key(f"AKIA{name.upper()}", name) for name in ACCOUNTS))
"""The preset with an access key and a bearer token for each of the accounts alice, bob and root."""
CLOSED = ADMINISTERED.plus(native=None, monitoring=None, archive=DIRECTORY_ARCHIVE | {"mode": "write_back"})
"""The preset that extends `ADMINISTERED` with a write-back origin, and requires authentication on every API."""
