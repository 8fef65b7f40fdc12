"""The client of each API, by the first part of an operation's name."""

from collections.abc import Mapping
from typing import Final

from tracegen.amberio.cluster.client import admin
from tracegen.amberio.sequences.clients import (
    grpc,
    http,
    iam,
    iceberg,
    internal,
    native,
    s3,
    sharing,
    targets,
    tiers,
)
from tracegen.amberio.sequences.clients.sender import Translation

CLIENTS: Final[Mapping[str, Translation]] = {
    "s3": s3.call,
    "shared": s3.call,
    "cloud": tiers.call_origin,
    "origin": tiers.call_exclusive_origin,
    "conflict": lambda sender, name, given: s3.call(sender, name, {k: v for k, v in given.items() if k != "position"}),
    "late": s3.call_late,
    "past": tiers.call_past,
    "archive": tiers.call_archive,
    "invalid": lambda sender, _, given: s3.call(sender, given["name"], given["valid"] | given["wrong"]),
    "native": native.call,
    "grpc": grpc.call,
    "http": http.call,
    "targets": targets.call,
    "iam": iam.call,
    "sts": iam.call_sts,
    "admin": admin.call,
    "iceberg": iceberg.call,
    "sharing": sharing.call,
    "node": internal.call,
}
