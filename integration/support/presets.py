"""The access keys and configurations that several tests give to `Nodes`. `$ROOT` is the cluster's directory."""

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
    """The entries of the credentials file, and sections of the configuration."""

    keys: tuple[Mapping[str, Any], ...] = ()
    sections: Sections = field(default_factory=dict)

    def plus(self, **sections: object) -> "Preset":
        """This preset with further settings."""
        return Preset(self.keys, merged(self.sections, sections))


def merged(*trees: Sections) -> dict[str, Any]:
    """A deep merge, in which later trees win. None resets a section or a setting to the server's default."""
    result: dict[str, Any] = {}
    for tree in trees:
        for key, value in tree.items():
            result[key] = merged(result.get(key) or {}, value) if isinstance(value, Mapping) else value
    return result


def token(access_key_id: str) -> str:
    """The bearer token of an `account_key`."""
    return f"{access_key_id}-token-0123456789"


def account_key(key: str, name: str) -> dict[str, object]:
    """The entry for a key of an account. The account `root` may do everything."""
    return {"access_key_id": key, "secret": f"{key}-secret", "name": name, "token": token(key), "root": name == "root"}


NATIVE = Preset()
"""Only the native API can be used, by anyone."""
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
"""A key for each of ACCOUNTS."""
CLOSED = ADMINISTERED.plus(native=None, monitoring=None, archive=DIRECTORY_ARCHIVE | {"mode": "write_back"})
"""The same with an origin, and every API requires authentication."""
