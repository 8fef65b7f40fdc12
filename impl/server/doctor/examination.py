"""Runs all checks of `amberio doctor` for one node, either from its configuration file or inside the running node."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final

from msgspec.structs import asdict, replace

from impl.access.keys_file import read as read_keys
from impl.api.admin.examination import Finding
from impl.api.admin.findings import CLOCKS, Check
from impl.api.http.listener import check_address
from impl.base.environment import RealDisk
from impl.base.errors import AmberioError, ConfigError
from impl.bodies.codec import check_codes
from impl.cluster.registry.agreement import registry_of
from impl.cluster.registry.embedded import record_of, understood
from impl.cluster.registry.file import DirectoryFile
from impl.config.schema import Address
from impl.config.secret_values import only_hosts
from impl.config.settings import Settings
from impl.config.tls import peer_context
from impl.node.runtime import NodeRuntime
from impl.node.topology import addresses
from impl.origin.definition.configured import configured_key, default_origin
from impl.origin.definition.origin import Origin, origin_of
from impl.origin.remote.connections import Origins
from impl.server.account_names import AccountNames
from impl.server.components import COMPONENTS
from impl.server.config_file import load
from impl.server.configuration import wanted_cluster
from impl.server.doctor import machine, origins
from impl.server.doctor.certificates import CERTIFICATES, check_certificates
from impl.server.doctor.machine import DISKS, FSYNC
from impl.server.doctor.origins import ORIGINS, REGISTRY
from impl.server.doctor.peers import PEERS, Dialler
from impl.server.key_record import recorded_keys
from impl.server.services import master_keys
from impl.services.registers import walk
from impl.services.rules.bucket import START
from impl.storage.multidisk.discovery import FoundDisks, find_disks, with_disks_in_use

CONFIGURATION: Final = Check("configuration")
ORIGINS_CONCURRENCY: Final = 4
_FIX: Final = "correct it; docs/reference/configuration.md describes the settings"

Checking = Awaitable[Sequence[Finding]]


async def before_start(file: Path, node: str | None) -> tuple[str, list[Finding]]:
    """Check this machine against a node's configuration file, and return the node's id and the findings.

    The node may or may not be running. `node` may be None if the file lists only one node. An invalid configuration is
    reported as a finding.
    """
    try:
        settings = load(file, os.environ)
        me = settings.node(node)
        found = find_disks(me, lambda _: RealDisk())
    except ConfigError as error:
        rest = CONFIGURATION("unchecked", "nothing else was checked", "correct the configuration first")
        return node or "", _finished([*CONFIGURATION.of_error(error, _FIX), rest])
    wanted = wanted_cluster(settings)
    dialled = {each.node_id: each.peer_addr for each in settings.nodes} | dict(settings.routes)
    del dialled[me.node_id]
    cluster_id = understood(record_of(wanted), wanted).cluster_id
    if record := next(filter(None, (DirectoryFile(path).read_intact() for path in found.usable.values())), None):
        with suppress(ConfigError):  # the check of the configuration reports it
            cluster_id = understood(record, wanted).cluster_id  # the weights in the file may have changed since
    return me.node_id, await _gathered(
        CONFIGURATION.in_thread(str(file), partial(_check_configuration, lambda: settings, me.node_id)),
        DISKS.in_thread("the disk table", partial(_check_absent, found)),
        *_of_any_node(settings, me.node_id, [*found.usable.values(), *(disk.path for disk in found.new)], {}),
        _check_peers(settings, me.node_id, cluster_id, dialled, None),
    )


async def while_running(
    runtime: NodeRuntime,
    origins_in_use: Origins,
    reloaded: Settings,
    reread: Callable[[], Settings] | None,
    expiries_s: Mapping[str, float],
) -> list[Finding]:
    """Run all checks of `amberio doctor` inside a running node, and return the findings.

    Args:
        reloaded: The most recently loaded settings. Only their certificates and limits are used. Most other settings
            take effect only after a restart, so the values with which the node started are checked.
        reread: A function that loads the configuration file again, or None if there is no file.
        expiries_s: The Unix time at which each certificate in use expires, by configuration section.
    """
    node, context = runtime.node, runtime.context
    others = [member.node_id for member in node.members() if member.node_id != node.node_id]
    dialled = {name: Address(*at) for name, at in addresses(context.settings, node.membership(), others).items()}
    settings = replace(context.settings, tls=reloaded.tls, peer_tls=reloaded.peer_tls, limits=reloaded.limits)
    disks = [directory.path for directory in context.directories.serving.values()]
    return await _gathered(
        CONFIGURATION.in_thread("the file", partial(_check_configuration, reread or (lambda: settings), node.node_id)),
        *_of_any_node(settings, node.node_id, disks, expiries_s),
        _check_peers(
            settings, node.node_id, context.topology.identity.cluster_digest, dialled, context.peers.unreachable()
        ),
        _check_buckets(runtime, origins_in_use),
    )


def _of_any_node(
    settings: Settings, node_id: str, disks: Sequence[Path], expiries_s: Mapping[str, float]
) -> Iterator[Checking]:
    me = settings.node(node_id)
    log_directories = settings.external_log.directories.values() if settings.external_log else ()
    trace_directory = settings.trace.directory if settings.trace.enabled else None
    for directory in filter(None, (*disks, *log_directories, trace_directory)):
        yield DISKS.in_thread(str(directory), partial(machine.check_directory, directory))
    yield DISKS.in_thread("devices", partial(machine.check_devices, disks))
    yield machine.FILES.in_thread("limit", lambda: [machine.check_file_limit(settings.limits.connections_max)])
    yield CERTIFICATES.in_thread("files", partial(check_certificates, settings, me, expiries_s))
    if (default := default_origin(settings)) is not None:
        default = replace(default, is_read_only=settings.is_follower(node_id))
        yield ORIGINS.bounded(
            "the default origin", origins.check_origin("the default origin", default, configured_key(settings))
        )
    if (registry := registry_of(settings.registry)) is not None:
        yield REGISTRY.in_thread(registry.name, partial(origins.check_registry, registry, wanted_cluster(settings)))
    for component in COMPONENTS:
        yield from component.doctor_checks(settings)


def _check_absent(found: FoundDisks) -> Iterator[Finding]:
    """Yield an error for each disk in the node's disk table that is missing or has become empty."""
    for disk in found.table.disks if found.table else ():
        if disk.number in found.missing:
            text = f"disk {disk.number}, {disk.path}: {found.missing[disk.number]}"
            yield DISKS("error", text, "mount it; or start the node without it, and run `amberio disk replace`")
        elif disk.number not in found.labels:
            text = f"{found.usable[disk.number]} is empty, and is taken for a replacement of disk {disk.number}"
            yield DISKS("error", text, "mount the disk, unless it is lost")


def _check_configuration(read: Callable[[], Settings], node_id: str) -> Iterator[Finding]:
    """Validate the configuration as a starting node would, except for certificates, which are checked separately."""
    try:
        settings = read()
        names = AccountNames(settings, [disk.path for disk in settings.node(node_id).disks])
        names.check(read_keys(settings.s3.credentials_file))
        check_codes(settings.bodies)
        for name, address in asdict(settings.node(node_id)).items():
            if name.endswith("bind_addr") and address is not None:
                check_address(name, address.host, address.port)
        settings.refuse_open_listeners()
        directories = [disk.path for disk in with_disks_in_use(settings.node(node_id)).disks]
        for directory in directories:
            if (record := DirectoryFile(directory).read()) is not None:
                understood(record, wanted_cluster(settings))
        _require_master_keys(settings, directories)
    except ConfigError as error:
        yield from CONFIGURATION.of_error(error, _FIX)
        return
    yield CONFIGURATION("ok", "it is valid")
    if settings.storage.engine == "memory":
        yield FSYNC("warning", "storage.engine is memory, so a restart loses this node's data", "use sqlite")


def _require_master_keys(settings: Settings, directories: Sequence[Path]) -> None:
    """Raise ConfigError if the settings lack a master key that the cluster needed when the node last looked."""
    configured = master_keys(settings).by_id
    if lacking := sorted({name for key_id, name in recorded_keys(directories).items() if key_id not in configured}):
        raise ConfigError(
            f"it lacks master keys that the cluster uses: {', '.join(lacking)}; put them back into encryption.keys, "
            "and a former auth.cluster_secret into auth.other_secret, unless `amberio encryption status` shows them "
            "as retired or abandoned"
        )


async def _check_peers(
    settings: Settings, node_id: str, cluster_id: str, dialled: Mapping[str, Address], errors: Mapping[str, str] | None
) -> list[Finding]:
    """Check that each node in `dialled` accepts a link from this node, and compare their clocks.

    Args:
        errors: The error of each broken link of the running node, by peer id. None if the check does not run inside a
            node.
    """
    if not dialled:
        return [PEERS("skipped", "the cluster has no other node")]
    try:
        files = settings.peer_tls
        tls = None if files is None else await asyncio.to_thread(peer_context, files, is_server=False)
    except ConfigError:
        return [PEERS("unchecked", "no node can be dialled with these certificates", "correct peer_tls first")]
    dialler = Dialler(settings, node_id, cluster_id, tls)

    async def check(node: str, address: Address) -> list[Finding]:
        found = (
            dialler.check_new(node, address)
            if errors is None
            else dialler.check_member(node, address, errors.get(node))
        )
        return await PEERS.bounded(node, found)

    return list(chain(*await asyncio.gather(*map(check, dialled, dialled.values()))))


async def _check_buckets(runtime: NodeRuntime, origins_in_use: Origins) -> list[Finding]:
    """Test the origin of every attached bucket, using this node's credentials and network."""
    turn = asyncio.Semaphore(ORIGINS_CONCURRENCY)

    async def test(name: str, origin: Origin) -> Sequence[Finding]:
        try:
            key = await origins_in_use.key_of(origin)
        except AmberioError as error:
            return list(ORIGINS.of_error(f"{name}: {error}", "set its credentials again"))
        return await origins.check_origin(name, origin, key)

    async def check(path: str, origin: Origin) -> list[Finding]:
        name = f"the origin of {path.removeprefix(START)}"
        async with turn:
            return await ORIGINS.bounded(name, test(name, origin))

    try:
        attached = {path: origin async for path, head in walk(runtime.node, START) if (origin := origin_of(head))}
    except AmberioError as error:
        return [ORIGINS("unchecked", f"the buckets cannot be listed: {error}", "bring back the nodes that are down")]
    return list(chain(*await asyncio.gather(*map(check, attached, attached.values()))))


async def _gathered(*checks: Checking) -> list[Finding]:
    found = list(chain(*await asyncio.gather(*checks)))
    if all(each.check != CLOCKS.name for each in found):
        found.append(CLOCKS("skipped", "no other node or origin answers, to compare this clock with"))
    return _finished(found)


def _finished(found: Sequence[Finding]) -> list[Finding]:
    """Group findings by check, and reduce their URLs to hosts, because a URL may contain a password or token."""
    checks = list(dict.fromkeys(each.check for each in found))
    hidden = (replace(each, text=only_hosts(each.text), remedy=only_hosts(each.remedy)) for each in found)
    return sorted(hidden, key=lambda each: checks.index(each.check))
