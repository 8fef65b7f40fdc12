"""Opens the log that the configuration names, and the tier of a node."""

from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, cast

from impl.base.environment import Clock, RealClock, RealRandom
from impl.base.errors import ConfigError
from impl.components.logtier.claim import OriginClaim
from impl.components.logtier.hot.files import RealFiles
from impl.components.logtier.log.file import FileLog
from impl.components.logtier.log.interface import OrderedLog
from impl.components.logtier.settings import LogSettings
from impl.components.logtier.tier import LogEnvironment
from impl.config.settings import Settings
from impl.origin.remote.bucket.interface import OriginBucket
from impl.storage.layout import HOT
from impl.tracing.tracer import open_shared_trace

if TYPE_CHECKING:
    from impl.components.logtier.log.etcd import EtcdLog


def open_log(settings: Settings, locks: ExitStack, clock: Clock) -> OrderedLog:
    """Return the ordered log that `log.backend` selects. A remote log need not be reachable yet.

    A log in files stays locked until `locks` is closed. Raises ConfigError if the settings or the directory cannot be
    used.
    """
    own = settings.of(LogSettings)
    if own.backend == "redis":
        from impl.components.logtier.log.redis import RedisLog  # lazy import: its client takes a while to import

        return RedisLog(own.url, own.password, own.name, own.timeout_s)
    if own.backend == "etcd":
        from impl.components.logtier.log.etcd import EtcdLog  # lazy import: its client takes a while to import

        return EtcdLog(own.etcd, own.name, own.timeout_s, clock)
    return _open_files(own.directory or Path(), locks, clock)


def _open_files(directory: Path, locks: ExitStack, clock: Clock) -> FileLog:
    """Open the log in a directory, and lock it until `locks` is closed. Raises ConfigError if that fails."""
    files = RealFiles(directory)
    try:
        locks.enter_context(files.locked())
    except BlockingIOError:
        raise ConfigError(f"log.directory is {directory}: another process uses it; stop that first") from None
    except OSError as error:
        raise ConfigError(f"log.directory is {directory}: {error.strerror}; name a writable directory") from None
    return FileLog(files, clock)


async def open_tier(
    settings: Settings, node_id: str, locks: ExitStack, origin_bucket: OriginBucket, key_prefix: str
) -> LogEnvironment:
    """Open the real log, local files and trace of a node's log tier, and return them with its other dependencies.

    `key_prefix` is the prefix of the cluster's keys in `origin_bucket`. Raises ConfigError as `open_log` does.
    """
    own, clock, random = settings.of(LogSettings), RealClock(), RealRandom()
    trace = open_shared_trace("log", own.trace_file, node_id, locks)
    files = RealFiles(settings.node(node_id).disks[0].path / HOT, is_data_only=own.wal.sync != "fsync")
    ordered = open_log(settings, locks, clock)
    prefix, claim = key_prefix + own.prefix, None
    if own.backend == "etcd":
        claim = OriginClaim(cast("EtcdLog", ordered).identity, origin_bucket, prefix)
    return LogEnvironment(ordered, origin_bucket, prefix, files, clock, random, trace, claim=claim)
