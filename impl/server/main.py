"""Runs one node: starts it, builds its services, opens its ports, and serves until asked to stop.

If it cannot start (bad configuration, port in use, unknown node, locked data directory), each fault is a line on
standard error. `command_line.py` has the exit codes.
"""

import asyncio
import gc
import os
import signal
import sys
import threading
from collections.abc import Coroutine
from contextlib import AsyncExitStack
from functools import partial
from typing import Any, NoReturn

import structlog

from impl.access.keys_file import LOOKS_EVERY_S, KeysFile
from impl.access.keys_file import read as read_keys
from impl.api.http.listener import Listener
from impl.background import BackgroundTask, every
from impl.config.apis import anonymous_access
from impl.config.cluster import NodeSettings
from impl.config.limits import Limits
from impl.config.settings import Settings
from impl.config.tls import Certificate
from impl.environment import Clock, RealClock
from impl.errors import AmberioError, ConfigError, InternalError
from impl.host.freed_memory import FreedMemory
from impl.node.cache.importer import no_bucket
from impl.node.startup.opening import Environment
from impl.node.startup.running import Running
from impl.node.startup.start import start_node
from impl.server import archive_marker, peer_listener
from impl.server import logging as logs
from impl.server.listening import open_further_ports, open_ports
from impl.server.process import NodeProcess
from impl.server.receiving import receive
from impl.server.reloading import Reloads
from impl.server.services import Services
from impl.server.start import Start, tls_context
from impl.server.stopping import RESTART, StopSignals, first_of
from impl.storage.layout import replacement

YOUNG_OBJECTS_MAX = 10_000
"""With Python's 700, each page of a list would start several searches for cycles, which it has none of."""


def run(main: Coroutine[Any, Any, int]) -> int:
    """Run on uvloop if it is installed (measured: a third less time in the loop), else on asyncio's own loop."""
    try:
        import uvloop
    except ImportError:
        return asyncio.run(main)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(main)


async def serve(start: Start, direct: bool = True, may_migrate: bool = True, greeting: str = "") -> int:
    """Run the node until it has stopped, in the steps of `StopSignals`. Raises AmberioError if it cannot start.

    `greeting` is printed once the node serves. Returns the exit code: 1 if a disk failed; or RESTART.
    """
    settings, me, cluster = start.settings, start.me, start.agreed.cluster
    log = logs.set_up(settings.logging, me.node_id)
    if start.agreed.notice:
        log.warning("registry", text=start.agreed.notice)
    reloads = Reloads(settings, start.reread, log)
    stop = StopSignals()
    stop.listen(reloads.request)
    reloads.register("log level", lambda new: new.logging.level, logs.set_level, covers=("logging.level",))
    keys = KeysFile(settings.s3.credentials_file)
    reloads.register("keys", lambda new: read_keys(new.s3.credentials_file), keys.take_over, ("s3.credentials_file",))
    _log_anonymous_access(settings, me, log)
    certificate = None
    if settings.tls is not None and me.tls_bind_addr is not None:
        certificate = Certificate(tls_context(settings))
        reloads.register("TLS certificate", tls_context, certificate.replace, covers=("tls",))
    environment = Environment(
        receive=partial(receive, settings, me, start.shared), network=peer_listener.network(settings)
    )
    archive_marker.check(settings, me)
    starting = start_node(settings, cluster, me.node_id, log, environment, may_migrate)
    node = await _unless(stop.leave, _with_remedy(starting, me, log))
    if node is None:
        return 0
    async with AsyncExitStack() as closing:
        closing.push_async_callback(node.close)
        archive_marker.keep(settings, me)
        services = Services(node, keys.ring, NodeProcess(start.shared.configuration, reloads, stop), reloads)
        closing.push_async_callback(services.close)
        await services.block.listen()
        listener, *for_nodes = await open_ports(start, node, services, reloads, direct)
        await open_further_ports(listener, me, certificate)
        node.serve_buckets(services.s3.adopt_bucket if settings.s3.enabled else no_bucket, services.s3.end_uploads)
        gc.freeze()  # these objects live as long as the process: the garbage collector can skip them
        gc.set_threshold(YOUNG_OBJECTS_MAX)
        (log if greeting else structlog.get_logger(logs.SHOWN)).info(
            "serving", address=str(me.bind_addr), cluster_id=cluster.cluster_id, incarnation=node.node.incarnation
        )
        if greeting:
            print(greeting, flush=True)
        beside = (*_beside(reloads, keys, RealClock()), *services.tasks)
        for task in beside:
            task.start()
        node.background.watch(*beside, *(each.time_limits for each in (listener, *for_nodes)))
        await first_of(stop.leave, node.failed)
        await _leave_service(node, services, listener, stop, reloads.settings.limits, log)
        for task in beside:  # not earlier: a key revoked during the shutdown must stop working, too
            await task.close()
        for other in for_nodes:
            await other.drain(0)
    log.info("stopped")
    return 1 if node.failed.is_set() else RESTART if stop.restarts else 0


async def _leave_service(
    node: Running,
    services: Services,
    listener: Listener,
    stop: StopSignals,
    limits: Limits,
    log: structlog.stdlib.BoundLogger,
) -> None:
    """Fail the health check while still serving, and then let the requests in progress finish."""
    services.apis.native.draining = node.liveness.draining = True
    if not node.failed.is_set() and limits.lame_duck_s:
        log.info("leaving service", lame_duck_s=limits.lame_duck_s)
        listener.close_after_responses()
        await first_of(stop.close, node.failed, timeout_s=limits.lame_duck_s)
    log.info("draining", drain_s=limits.drain_s)
    cut, _ = await asyncio.gather(listener.drain(limits.drain_s, stop.cut.is_set), services.drain(limits.drain_s))
    if cut:
        log.warning("connections cut", count=cut)


def _beside(reloads: Reloads, keys: KeysFile, clock: Clock) -> tuple[BackgroundTask, ...]:
    """The background tasks of the process, beside those of the node."""

    async def follow_keys() -> None:
        await keys.look(reloads.settings.s3.credentials_file, lambda: reloads.reload("keys"))

    memory = FreedMemory(clock)
    return (
        BackgroundTask("reloading", reloads.reload, reloads.until_requested, waits_first=True),
        BackgroundTask("keys", follow_keys, every(clock, LOOKS_EVERY_S), waits_first=True),
        BackgroundTask("freed memory", memory.look, memory.rest, waits_first=True),
    )


def _log_anonymous_access(settings: Settings, me: NodeSettings, log: structlog.stdlib.BoundLogger) -> None:
    sections = (("native", settings.native.anonymous), ("s3", settings.s3.enabled and settings.s3.anonymous))
    if opened := [name for name, is_open in sections if is_open]:
        addresses = [address for address in (me.bind_addr, me.tls_bind_addr, me.grpc_bind_addr) if address is not None]
        is_exposed, text = anonymous_access(opened, [(address.host, str(address)) for address in addresses])
        (log.warning if is_exposed else log.info)("anonymous access", text=text)


async def _with_remedy(
    starting: Coroutine[Any, Any, Running], me: NodeSettings, log: structlog.stdlib.BoundLogger
) -> Running:
    """Wait until the node has started. If its disks are damaged in an unforeseen way, the error says what to do."""
    try:
        return await starting
    except InternalError as error:
        reason = str(error)
    except AmberioError:
        raise
    except Exception as error:
        log.exception("start failed")
        reason = f"the node cannot start from what is on its disks: {error!r}"
    raise ConfigError(f"{reason}; {replacement(*(disk.path for disk in me.disks))}")


async def _unless(stopped: asyncio.Event, starting: Coroutine[Any, Any, Running]) -> Running | None:
    """Wait until the node has started, which may take until other nodes have; None if it is asked to stop first."""
    started, stop = asyncio.ensure_future(starting), asyncio.ensure_future(stopped.wait())
    await asyncio.wait((started, stop), return_when=asyncio.FIRST_COMPLETED)
    stop.cancel()
    if not started.done():
        started.cancel()
        await asyncio.wait((started,))
    return None if started.cancelled() else started.result()


def leave(code: int) -> NoReturn:
    """Exit without waiting for threads that are blocked by a silent archive. For RESTART, run the program again."""
    if code == RESTART:
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])
    for late in (signal.SIGTERM, signal.SIGINT):
        signal.signal(late, signal.SIG_IGN)  # the loop's handlers are gone; keep the exit code

    if any(not thread.daemon for thread in threading.enumerate() if thread is not threading.main_thread()):
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)
    sys.exit(code)
