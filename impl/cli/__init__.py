"""The commands of `amberio` that administer a running cluster. They are clients: they sign requests with a key.

The commands that run a node are in `impl/server/command_line.py`, which imports a module of this package only when it
is called for.
"""

from typing import Final

COMMANDS: Final = {
    "cluster": "impl.cli.cluster:app",
    "nodes": "impl.cli.nodes:app",
    "members": "impl.cli.members:app",
    "durability": "impl.cli.durability:app",
    "disks": "impl.cli.nodes:disks_app",
    "heal": "impl.cli.cluster:heal_app",
    "buckets": "impl.cli.buckets:app",
    "limits": "impl.cli.limits:app",
    "encryption": "impl.cli.encryption:app",
    "users": "impl.cli.iam.users:app",
    "keys": "impl.cli.iam.keys:app",
    "groups": "impl.cli.iam.groups:app",
    "policies": "impl.cli.iam.policies:app",
    "roles": "impl.cli.iam.roles:app",
    "tenants": "impl.cli.iam.tenants:app",
    "access": "impl.cli.iam.access:app",
    "lifecycle": "impl.cli.lifecycle:app",
    "warehouses": "impl.cli.lakehouse.warehouses:app",
    "namespaces": "impl.cli.lakehouse.warehouses:namespaces_app",
    "tables": "impl.cli.lakehouse.tables:app",
    "shares": "impl.cli.lakehouse.sharing:app",
    "recipients": "impl.cli.lakehouse.sharing:recipients_app",
    "archive": "impl.cli.archive:app",
    "log": "impl.cli.log:app",
    "audit": "impl.cli.audit:app",
    "verify": "impl.cli.verify:app",
    "backup": "impl.cli.backup:backup_app",
    "restore": "impl.cli.backup:restore_app",
    "support-bundle": "impl.cli.support:app",
    "volumes": "impl.cli.block.volumes:app",
    "snapshots": "impl.cli.block.snapshots:app",
    "openapi": "impl.cli.openapi:app",
}
"""Each command or group of commands, and its `typer.Typer`, as module and attribute."""

EXIT_CODES: Final = ("done", "the answer is no: unhealthy, denied, refused, or not finished", "cannot do as asked")
"""What 0, 1 and 2 mean, for all of them."""
