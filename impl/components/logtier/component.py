"""Plugs the log tier into a server. Most nodes have no log, so the tier itself is imported only if one is set."""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import TYPE_CHECKING, Final, cast

import msgspec

from impl.api.admin.examination import Finding
from impl.base.errors import ConfigError
from impl.components.interface import Component, Host, RunningComponent
from impl.components.logtier.admin import LogAdmin
from impl.components.logtier.settings import LogSettings
from impl.config.cluster import DiskSettings
from impl.config.settings import Settings
from impl.node.context import NodeContext
from impl.origin.access import OriginAccess
from impl.origin.remote.bucket.interface import OriginBucket
from impl.storage.layout import HOT

if TYPE_CHECKING:
    from impl.components.logtier.service import LogService
    from impl.components.logtier.tier import LogEnvironment

OpenLogTier = Callable[[Settings, str, ExitStack, OriginBucket, str], Awaitable["LogEnvironment"]]
"""A function that opens the log and the local files of a node's log tier.

Its arguments are the settings, the node id, the stack to which it adds its locks, the default origin, and the prefix of
the keys at that origin.
"""


class LogTierComponent(Component):
    """The component that stores selected buckets in an ordered log.

    The simulator replaces the real log and files by passing another `open_tier`.
    """

    settings_sections = (LogSettings,)
    admin_sections = (LogAdmin,)
    commands = (
        ("log", "components.logtier.commands:app"),
        ("restore bucket", "components.logtier.commands:restore_bucket_app"),
    )

    def __init__(self, open_tier: OpenLogTier) -> None:
        self._open_tier = open_tier

    async def open_log(self, origins: OriginAccess) -> "LogService | None":
        context, default = origins.context, origins.resolver.default
        own, node_id = context.settings.of(LogSettings), context.topology.node_id
        if own.backend == "none":
            if (hot := context.first_directory.path / HOT).exists():
                raise ConfigError(
                    "log.backend is none, which would hide the buckets of the log that this node has used; put the "
                    f"section `log` back, or give them up: delete {hot}, start, and run `amberio log forget NAME`"
                )
            return None
        from impl.components.logtier.service import LogService

        assert default is not None, "a log needs a default origin"
        unguarded = default.fence.origin_bucket  # `OriginClaim` does not wait for the fence
        around = await self._open_tier(_on_first_disk(context), node_id, context.locks, unguarded, default.prefix)
        around = replace(around, origin_bucket=default.origin_bucket)
        service = LogService(
            node_id, own, around, context.settings.limits.object_bytes_max, context.liveness.clocks.quorum_time
        )
        service.check_against(origins.node)
        return service

    def build(self, host: Host) -> RunningComponent:
        service = cast("LogService | None", host.log)  # the result of `open_log`
        return RunningComponent(
            admin=[LogAdmin(host.buckets, service, host.tables_in, host.rotation, host.node.flusher)]
        )

    def doctor_checks(self, settings: Settings) -> Iterator[Awaitable[Sequence[Finding]]]:
        if (backend := settings.of(LogSettings).backend) not in ("none", "file"):
            from impl.components.logtier.doctor import LOG, check_log

            yield LOG.bounded(backend, check_log(settings))


async def _open_log_tier(
    settings: Settings, node_id: str, locks: ExitStack, origin_bucket: OriginBucket, prefix: str
) -> "LogEnvironment":
    from impl.components.logtier.opening import open_tier

    return await open_tier(settings, node_id, locks, origin_bucket, prefix)


def _on_first_disk(context: NodeContext) -> Settings:
    """Return a copy of the settings in which this node has only its first disk, where the hot tier is stored."""
    own = context.settings.node(context.topology.node_id)
    first = msgspec.structs.replace(own, disks=(DiskSettings(context.first_directory.path),))
    nodes = tuple(first if node is own else node for node in context.settings.nodes)
    return msgspec.structs.replace(context.settings, nodes=nodes)


COMPONENT: Final = LogTierComponent(_open_log_tier)
