"""The program that runs one server: logging, signals, the real environment, and the exit code.

If it cannot start (bad configuration, port in use, unknown node, locked data directory), each error is a line on
standard error.
"""

import asyncio
import os
import signal
import ssl
import sys
import threading
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NoReturn, TypeVar

import structlog

from impl.access.credentials import Credentials
from impl.access.keys_file import POLL_EVERY_S, KeysFile
from impl.access.keys_file import read as read_keys
from impl.api.admin.examination import Finding
from impl.api.admin.relay import RELAY
from impl.api.http.listener import ServerName
from impl.api.iam.issuer_client import fetch_from_issuer
from impl.api.monitoring.metrics import ProcessMetrics
from impl.base.background import BackgroundTask, Job, JobGroup, every
from impl.base.environment import RealClock, RealDisk, RealNetwork, RealRandom
from impl.base.errors import AmberioError, ConfigError, InternalError
from impl.cluster.secret import Secret
from impl.config.apis import anonymous_access
from impl.config.cluster import NodeSettings
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.config.tls import PeerTls, tested_peer_contexts
from impl.host.birth_stamp import is_copy, stamp_birth
from impl.host.event_loop import tune_interpreter
from impl.host.freed_memory import FreedMemory
from impl.host.progress import TICK_S, progress
from impl.host.systemd import report_started
from impl.job_processes.pool import WorkerPool
from impl.node.environment import NodeEnvironment
from impl.node.runtime import NodeRuntime
from impl.origin.remote.connections import Origins
from impl.origin.remote.environment import origin_environment
from impl.server import logging as logs
from impl.server.account_names import AccountNames
from impl.server.components import COMPONENTS, MISSING
from impl.server.configuration import NodeConfig
from impl.server.key_record import KeyRecord
from impl.server.listeners import SocketListeners
from impl.server.origin_marker import OriginMarker
from impl.server.process import CLOSING_S, RESTART, Reloads, StopSignals, finishes, first_of
from impl.server.server import Environment, Server, start_server
from impl.services.external_log import StartCheck
from impl.services.jobs.delivery_client import RealDeliveryClient
from impl.services.recovery.takeover import Takeover
from impl.storage.layout import AUDIT, DirectoryLock, replacement
from impl.storage.reserve import RealSpace

RELAY_CONCURRENCY = 32

Greeting = Callable[[], str]
"""A function that returns the message to print once all nodes are serving.

The function runs in a thread, and may send requests to the nodes. If it raises an AmberioError, the nodes stop.
"""
T = TypeVar("T")


async def serve(
    config: NodeConfig,
    http_server: ServerName = "httptools",
    may_migrate: bool = True,
    greeting: Greeting | None = None,
    http_workers: int | None = None,
) -> int:
    """Run a server until it is asked to stop or its storage fails, and shut it down (see `StopSignals`).

    Args:
        may_migrate: Whether data on disk may be upgraded to a newer format.
        http_workers: The number of processes that serve S3 clients, or None for `limits.http_workers`.

    Returns:
        The exit code: 0 after a requested stop, 1 if a disk failed or the stop hung, or RESTART if that was requested.

    Raises:
        AmberioError: The server cannot start.
    """
    settings, me = config.settings, config.me
    log = logs.set_up(settings.logging, me.node_id)
    if config.agreed.notice:
        log.warning("registry", text=config.agreed.notice)
    if MISSING:
        log.warning("components are not installed", names=", ".join(MISSING))
    reloads, stop = Reloads(settings, config.reread, log), StopSignals()
    stop.listen(reloads.request)
    reloads.register("log level", lambda new: new.logging.level, logs.set_level, covers=("logging.level",))
    _log_anonymous_access(settings, me, log)
    names = AccountNames(settings, [disk.path for disk in me.disks])
    environment = _environment(config, reloads, names, stop, http_server, http_workers or settings.limits.http_workers)
    starting = start_server(config, environment, may_migrate=may_migrate)
    server = await _unless(stop.leave, _with_remedy(starting, me, log))
    if server is None:
        return 0
    names.attach(server, partial(reloads.reload, "keys"))
    node, failed = server.runtime.node, server.runtime.failed
    check = server.log_tier.start_check if server.log_tier else StartCheck()
    try:
        await _until_recovered(server.takeover, stop.leave, failed)
        if server.log_tier:
            await first_of(check.attempted, stop.leave, failed)
        if check.failure is not None:
            raise check.failure
        tune_interpreter()
        report_started("serving")
        (log if greeting else structlog.get_logger(logs.SHOWN)).info(
            "serving", address=str(me.bind_addr), cluster_id=node.cluster_id, incarnation=node.incarnation
        )
        if greeting and not server.takeover.step:
            await greet(greeting, stop)
        await first_of(stop.leave, failed, check.failed)
        if check.failure is not None:
            raise check.failure
    finally:
        limits = reloads.settings.limits
        is_closed = await finishes(server.shut_down(), limits.lame_duck_s + limits.drain_s + CLOSING_S)
    log.info("stopped")
    return 1 if failed.is_set() else RESTART if stop.restarts else 0 if is_closed else 1


async def _until_recovered(takeover: Takeover, *stops: asyncio.Event) -> None:
    """Show the progress of any site recovery until it ends or a stop event is set. Raises the recovery's error."""
    if takeover.step:
        with progress(takeover.step) as shown:
            while not any(event.is_set() for event in (takeover.ended, *stops)):
                await first_of(takeover.ended, *stops, timeout_s=TICK_S)
                shown.update(takeover.step)
    if takeover.failure is not None:
        raise takeover.failure


async def greet(greeting: Greeting, stop: StopSignals) -> None:
    """Call `greeting` in a thread and print its result, unless a stop is requested first. Errors propagate."""
    thread = ThreadPoolExecutor(1, "greeting")  # not one of the loop's, for which its end would wait
    try:
        text = await _unless(stop.leave, asyncio.wrap_future(thread.submit(greeting)))
    finally:
        thread.shutdown(wait=False)
    if text is not None:
        print(text, flush=True)


def node_environment(peer_tls: PeerTls | None = None) -> NodeEnvironment:
    """Return a node environment with the real clock, randomness, disks and network. Peer links use `peer_tls`."""
    clock, random, disk = RealClock(), RealRandom(), RealDisk()
    return NodeEnvironment(
        clock=clock,
        random=random,
        disk=disk,
        network=RealNetwork(partial(_dialling_context, peer_tls)),
        disk_at=lambda directory: disk,
        space_at=RealSpace,
        lock=DirectoryLock,
        is_copy=is_copy,
        stamp_birth=stamp_birth,
    )


def _environment(
    config: NodeConfig,
    reloads: Reloads,
    names: AccountNames,
    stop: StopSignals,
    http_server: ServerName,
    http_workers: int,
) -> Environment:
    settings, limits, directory = config.settings, config.settings.limits, config.me.disks[0].path
    peer_tls = None if settings.peer_tls is None else PeerTls(settings.peer_tls)
    if peer_tls is not None:
        reloads.register("peer TLS", lambda new: tested_peer_contexts(new.peer_tls), peer_tls.replace, ("peer_tls",))
    node = node_environment(peer_tls)
    keys = KeysFile(settings.s3.credentials_file)

    def take_over(listed: Credentials | None) -> None:
        keys.take_over(names.admit(listed, node.clock.now_ms()))

    take_over(read_keys(settings.s3.credentials_file))
    reloads.register("keys", lambda new: read_keys(new.s3.credentials_file), take_over, ("s3.credentials_file",))

    async def reload_keys() -> None:
        if await reloads.reload("keys"):
            return
        if revoked := await keys.revoke_unlisted(reloads.settings.s3.credentials_file):
            reloads.log.warning("keys revoked", access_key_ids=revoked, reason="the refused file lacks or changes them")
            reloads.applied.emit()

    async def watch_keys() -> None:
        await keys.run_pass(reloads.settings.s3.credentials_file, reload_keys)

    watching_keys = BackgroundTask("keys", watch_keys, every(node.clock, POLL_EVERY_S), waits_first=True)
    listeners = SocketListeners(config, reloads, node.clock, node.random, http_server, http_workers, peer_tls)
    workers = WorkerPool(limits.workers_max, limits.worker_bytes_max, limits.worker_s)
    relay = _RelayClient(settings, peer_tls)
    marker = OriginMarker(settings, config.me)

    async def examine(runtime: NodeRuntime, origins: Origins) -> list[Finding]:
        from impl.server.doctor.examination import while_running  # lazy import: a start does not need it

        return await while_running(runtime, origins, reloads.settings, config.reread, listeners.expiries_s())

    return Environment(
        node=node,
        origins=origin_environment(),
        components=COMPONENTS,
        listeners=listeners,
        access_keys=keys.ring,
        workers=workers,
        issuer_client=fetch_from_issuer,
        delivery_client=RealDeliveryClient(),
        relay=relay.post,
        audit_directory=settings.audit.directory or directory / AUDIT,
        spool_directory=directory,
        reloads=reloads,
        stop=stop,
        examine=examine,
        host=JobGroup(
            marker,
            relay,
            listeners,
            workers,
            reloads,
            watching_keys,
            names,
            FreedMemory(node.clock),
            ProcessMetrics(node.clock),
        ),
        totals=listeners.totals,
        share_marker=marker.sharing,
        record_keys=KeyRecord,
    )


class _RelayClient(Job):
    """The HTTP client that relays admin operations to other nodes.

    The client has its own threads, because an unresponsive node may block them.
    """

    def __init__(self, settings: Settings, peer_tls: PeerTls | None) -> None:
        self._secret = Secret(settings.auth.cluster_secret)
        self._peer_tls = peer_tls
        self._threads = ThreadPoolExecutor(RELAY_CONCURRENCY, "relay")

    async def post(self, address: Address, body: bytes) -> bytes:
        from impl.cli.http import call_internal_api  # lazy import: a plain start needs no HTTP client

        post = partial(call_internal_api, address, "POST", RELAY, self._secret, _dialling_context(self._peer_tls), body)
        return await asyncio.get_running_loop().run_in_executor(self._threads, post)

    async def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)


def _dialling_context(peer_tls: PeerTls | None) -> ssl.SSLContext | None:
    return None if peer_tls is None else peer_tls.dialling


def _log_anonymous_access(settings: Settings, me: NodeSettings, log: structlog.stdlib.BoundLogger) -> None:
    sections = (("native", settings.native.anonymous), ("s3", settings.s3.enabled and settings.s3.anonymous))
    if opened := [name for name, is_open in sections if is_open]:
        addresses = [address for address in (me.bind_addr, me.tls_bind_addr, me.grpc_bind_addr) if address is not None]
        is_exposed, text = anonymous_access(opened, [(address.host, str(address)) for address in addresses])
        (log.warning if is_exposed else log.info)("anonymous access", text=text)


async def _with_remedy(
    starting: Coroutine[Any, Any, Server], me: NodeSettings, log: structlog.stdlib.BoundLogger
) -> Server:
    """Await a server's start, and convert unexpected errors into a ConfigError that advises replacing the disks."""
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


async def _unless(stopped: asyncio.Event, starting: Awaitable[T]) -> T | None:
    """Return the result of `starting`, or cancel it and return None if the event `stopped` is set first."""
    started, stop = asyncio.ensure_future(starting), asyncio.ensure_future(stopped.wait())
    await asyncio.wait((started, stop), return_when=asyncio.FIRST_COMPLETED)
    stop.cancel()
    if not started.done():
        started.cancel()
        await asyncio.wait((started,))
    return None if started.cancelled() else started.result()


def leave(code: int) -> NoReturn:
    """Exit the process with an exit code, or execute the program again if the code is RESTART.

    Other threads are not awaited, because an unresponsive origin may be blocking them.
    """
    if code == RESTART:
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])
    for late in (signal.SIGTERM, signal.SIGINT):
        signal.signal(late, signal.SIG_IGN)  # the loop's handlers are gone; keep the exit code

    if any(not thread.daemon for thread in threading.enumerate() if thread is not threading.main_thread()):
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)
    sys.exit(code)
