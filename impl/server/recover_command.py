"""The command `amberio recover`, which rebuilds a lost site from the checkpoint at its origin.

The command verifies the checkpoint, completes the configuration, and runs the nodes, which restore the state
(impl/services/recovery/takeover.py). Nothing is written before all checks have passed.
"""

import asyncio
import json
import os
import sys
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

import msgspec
import structlog
import typer
from msgspec.structs import asdict, replace

from impl.api.admin.origins import Attachment
from impl.base.environment import RealDisk
from impl.base.errors import AmberioError, CheckpointDamaged, ConfigError, OriginError, Unrecoverable
from impl.base.text import read_text
from impl.cli import origin_options as options
from impl.cli.declarations import AsJson, group
from impl.cli.program import Command, Host, LocalNode, NodeCount, Port, epilog, warn
from impl.config.settings import Settings
from impl.config.storage import DEFAULT_KEY
from impl.config.yaml_reader import read_yaml
from impl.host.event_loop import run
from impl.host.printable import printable
from impl.host.progress import progress
from impl.node.startup.settings_record import has_confirmed_settings
from impl.origin.definition.configured import configured_key, default_origin
from impl.origin.definition.options import OPTIONS, OriginOptions, edited
from impl.origin.definition.origin import SITE_START, Location, Origin
from impl.origin.remote.bucket.fence import read_fence
from impl.origin.remote.bucket.interface import OriginBucket
from impl.origin.remote.client.probe import region_of
from impl.origin.remote.connections import without_links
from impl.origin.remote.connector import Connector, machine_connector
from impl.server import quickstart, recover_config
from impl.server.cache_command import Size, select_profile
from impl.server.cache_keys import admin_key_lines, admin_session, client_key_lines
from impl.server.config_file import load, settings_of
from impl.server.configuration import from_file
from impl.server.main import node_environment, serve
from impl.server.quickstart import QuickstartOptions, TrialDirectory
from impl.server.recover_config import Sections
from impl.server.services import master_keys
from impl.services.recovery.checkpoint import ClusterCheckpoint, read_checkpoint
from impl.services.recovery.cutoffs import require_exact_cutoffs
from impl.services.recovery.store import SiteStore
from impl.services.recovery.verification import RecoveryCheck, require_latest, require_no_copy, verify

WRITE_BACK: Final = """\
With write-back, no delete, overwrite or commit has overtaken an earlier new key, unless an operator dropped that key.
So Delta Lake and SlateDB open in a state that they once had, and restic restores each flushed snapshot that it kept.
New keys arrive in any order, so first run restic's `unlock`, `repair index` and `repair snapshots --forget`."""
KEY_VARIABLE: Final = "AMBERIO_MASTER_KEY"
EXAMPLES: Final = (
    "recover s3://acme-photos/site-7 --key master.key",
    "recover s3://acme-photos/site-7 --conf config.yaml --node n1",
    "recover s3://acme-photos/site-7 --conf config.yaml --dry-run",
)
EXIT_CODES: Final = ("stopped, or it would work", "it would not work, or a node failed", "could not recover")


def recover(
    url: Annotated[str, typer.Argument(metavar="s3://BUCKET[/PREFIX]", help="The origin's URL, or its directory.")],
    *,
    key: Annotated[
        list[str] | None,
        typer.Option(metavar="[NAME=]FILE", help="Read a master key from this file. Give all keys, the newest first."),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only verify that the recovery would work.")] = False,
    config: Annotated[
        Path | None,
        typer.Option(
            "--config",
            "--conf",
            metavar="FILE",
            help="Read the new cluster's configuration, with the master keys, from this file.",
        ),
    ] = None,
    node: LocalNode = None,
    data: Annotated[Path, typer.Option(metavar="DIR", help="Keep data, keys and logs in this directory.")] = Path(
        "amberio-data"
    ),
    size_bytes: Size = None,
    nodes: NodeCount = None,
    host: Host = None,
    port: Port = None,
    endpoint_url: Annotated[
        str | None, typer.Option(metavar="URL", help="Reach the origin at this S3 endpoint instead of AWS.")
    ] = None,
    profile: Annotated[
        str | None, typer.Option(metavar="NAME", help="Access the origin with this profile of the AWS CLI.")
    ] = None,
    region: Annotated[str | None, typer.Option(metavar="NAME", help=OPTIONS["region"].help)] = None,
    requester_pays: Annotated[bool, typer.Option("--requester-pays", help=OPTIONS["requester_pays"].help)] = False,
    accept_problems: Annotated[
        bool,
        typer.Option(
            "--accept-problems",
            help="Go on although the checkpoint or objects may be outdated, or some data is unreadable.",
        ),
    ] = False,
    trust_unsigned: Annotated[
        bool,
        typer.Option("--trust-unsigned", help="Believe all locks, ACLs and encrypted objects that the origin has now."),
    ] = False,
    as_json: AsJson = False,
) -> None:
    """Bring a lost site back from its origin, and serve it.

    You need the origin's credentials, which are found as the AWS CLI finds them, and the lost site's master key, given
    with --key or AMBERIO_MASTER_KEY. `amberio cache` writes that key to the file master.key. For any other site, it is
    the first of its encryption.keys, or its auth.cluster_secret if it had none.

    THE FORMER SITE CAN THEN NO LONGER WRITE TO ITS ORIGINS.

    Without --conf, the command writes a configuration and runs all nodes on this machine, as quickstart does. With
    --conf, run the command on each machine. It adds the section `site` to the file, and also `archive` and `log` if
    they are missing.

    The disks must be empty. If the recovery is interrupted, run the command again. On a site that has already been
    recovered, the command only starts the nodes.
    """
    if (config and (key or size_bytes or nodes or host or port)) or (node and not config):
        raise ConfigError("give either --conf and --node, with the keys in encryption.keys; or --key, --size, --nodes")
    default_endpoint, default_region = select_profile(profile)
    place = _place(url, endpoint_url or default_endpoint, region or default_region)
    place = replace(place, requester_pays=requester_pays)
    wanted = QuickstartOptions(nodes, host, port, cache_bytes=size_bytes)
    file = config or data.absolute() / "config.yaml"
    checks_given_keys = dry_run and (key or os.environ.get(KEY_VARIABLE))  # not those of a file that happens to exist
    is_new = not config and (checks_given_keys or not file.exists())
    draft = _draft(file, wanted if is_new else None, key or ())
    if dry_run:
        raise typer.Exit(_dry_run(place, draft.settings, as_json, trust_unsigned))
    if not config:
        quickstart.refuse_if_moved(file, draft.settings)
    local = [draft.settings.node(node)] if config else draft.settings.nodes
    used = [disk.path for each in local for disk in each.disks if has_confirmed_settings(disk.path, RealDisk())]
    found = _resume(place, draft, used[0]) if used else _begin(place, draft, accept_problems, trust_unsigned)
    epoch = found.epoch if found and not used else draft.settings.site.epoch
    summary = json.dumps({"epoch": epoch}) if as_json else f"This site is already recovered, with the epoch {epoch}"
    if found:
        summary = _summary(f"Recovered from {url}, with the epoch {epoch}", found.check, as_json, epoch=epoch)
    if config:
        raise typer.Exit(run(serve(from_file(config, node), greeting=lambda: summary)))
    trial = quickstart.prepare(data, wanted)
    raise typer.Exit(quickstart.run_nodes(trial, lambda: summary if as_json else _greeting(trial, place, summary)))


app = group()
app.command(cls=Command, epilog=epilog(EXAMPLES, EXIT_CODES))(recover)


@dataclass(frozen=True)
class _Draft:
    """The new site's configuration before recovery completes it. If `is_new` is true, it is not on disk yet."""

    file: Path
    text: str
    settings: Settings
    is_new: bool


@dataclass(frozen=True)
class _Found:
    """The checkpoint found at an origin, with the result of verifying it.

    `place` has the origin's actual region, and `epoch` is the site epoch that a new site must use.
    """

    place: Location
    checkpoint: ClusterCheckpoint
    check: RecoveryCheck
    epoch: int


def _greeting(trial: TrialDirectory, place: Location, summary: str) -> str:
    """Return the startup message of a recovered site, with a key for the clients of the origin at `place`."""
    lines = [summary, *quickstart.whereabouts(trial), "The keys that clients had at the lost site still work."]
    if (root := quickstart.root_key(trial.settings)) is None:
        return "\n".join(lines)
    for_admin: list[str] = []
    try:
        for_admin = admin_key_lines(trial, root, "cluster status")
        url = without_links(place).url.rstrip("/")
        attached = msgspec.convert(admin_session(trial, root).admin("GET", "/origins"), list[Attachment])
        if home := next((it for it in attached if without_links(it.origin.location).url.rstrip("/") == url), None):
            lines += client_key_lines(trial, root, home.bucket, home.origin)
    except AmberioError as error:  # The site must go on serving the clients that it had.
        warn(f"warning: there is no new key for clients: {error}")
    return "\n".join([*lines, *for_admin])


def _place(url: str, endpoint_url: str | None, region: str | None) -> Location:
    url = url if "://" in url else f"file://{Path(url).absolute()}"
    given = OriginOptions(bucket="", url=url, endpoint_url=endpoint_url, region=region, mode="write_through")
    return edited(Origin("", Location()), given).location


def _draft(file: Path, wanted: QuickstartOptions | None, key_files: Sequence[str]) -> _Draft:
    if wanted is None:
        settings = load(file, os.environ)
        return _Draft(file.absolute(), read_text(file), settings, is_new=False)
    text = quickstart.configuration_text(file.parent, file, wanted)
    text = recover_config.with_sections(text, {"encryption": {"keys": _given_keys(key_files)}})
    return _Draft(file, text, settings_of(_tree(text), os.environ, "--key"), is_new=True)


def _given_keys(key_files: Sequence[str]) -> list[dict[str, str]]:
    keys = [{"name": DEFAULT_KEY, "secret": secret}] if (secret := os.environ.get(KEY_VARIABLE)) else []
    for name, _, file in (each.rpartition("=") for each in key_files):
        try:
            keys.append({"name": name or DEFAULT_KEY, "secret": read_text(Path(file), "a file of --key").strip("\n")})
        except OSError:  # the value is not shown, as it may be the secret itself
            raise ConfigError("a file of --key cannot be read; name a text file with the secret") from None
    if not keys:
        raise ConfigError(f"the site's master key is missing; give --key FILE, or set {KEY_VARIABLE}")
    return keys


def _tree(text: str) -> Sections:
    return msgspec.convert(read_yaml(text), Sections)


def _begin(place: Location, draft: _Draft, accepts_problems: bool, trusts_unsigned: bool) -> _Found:
    found = _examine(place, draft.settings, reads_all=False, trusts_unsigned=trusts_unsigned)
    warn(*found.check.problems)
    if found.check.problems and not accepts_problems:
        raise Unrecoverable("nothing was changed; put that right, or do without it by --accept-problems")
    _configure(draft, found, trusts_unsigned)
    return found


def _resume(place: Location, draft: _Draft, disk: Path) -> _Found | None:
    """Return the checkpoint that an interrupted recovery will restore, or None if the recovery has finished.

    An unreadable origin causes a warning and also gives None, because a recovered site can start without it.

    Raises:
        ConfigError: The disk belongs to a cluster that was not recovered, or to a site that has since been replaced.
    """
    if not (epoch := draft.settings.site.epoch):
        raise ConfigError(f"{disk} has the data of a cluster; recover onto empty disks, such as a new --data")
    try:
        found = _examine(place, draft.settings, reads_all=False, trusts_unsigned=True)
    except Unrecoverable as error:
        warn(f"warning: {error}")
        return None
    if found.epoch > epoch + 1:
        raise ConfigError(f"{disk} has the data of a site that has been replaced since; recover onto empty disks")
    return found if found.checkpoint.manifest.epoch < epoch else None


def _dry_run(place: Location, settings: Settings, as_json: bool, trusts_unsigned: bool) -> int:
    try:
        check = _examine(place, settings, reads_all=True, trusts_unsigned=trusts_unsigned).check
    except Unrecoverable as error:
        check = RecoveryCheck([str(error)])
    print(_summary(f"A recovery would {'NOT ' if check.problems else ''}work", check, as_json))
    return int(bool(check.problems))


def _summary(title: str, check: RecoveryCheck, as_json: bool, **more: object) -> str:
    if as_json:
        return json.dumps(asdict(check) | more)
    through = (
        [] if check.problems else ["with write-through, no write is lost, unless the site has moved to another origin"]
    )
    summary = "\n- ".join(map(printable, (f"{title}:", *check.problems, *through, *check.lines())))
    return summary if check.problems else f"{summary}\n{WRITE_BACK}"


def _examine(place: Location, settings: Settings, *, reads_all: bool, trusts_unsigned: bool) -> _Found:
    """Read and verify the checkpoint at an origin. Unless `reads_all` is true, only a sample of data is checked.

    Raises:
        Unrecoverable: The origin is unreadable, or has no usable checkpoint.
    """

    async def examine() -> _Found:
        async with AsyncExitStack() as opened:
            connector = await opened.enter_async_context(machine_connector())
            where, origin_bucket, prefix = await _open(connector, place, settings)
            opened.push_async_callback(origin_bucket.close)
            checkpoint = await read_checkpoint(origin_bucket, prefix, keys)
            _require_home(where, checkpoint)
            fence, _ = await read_fence(origin_bucket, prefix)
            sampler = None if reads_all else environment.random
            # one damaged version must not keep the whole site from coming back
            check = await verify(origin_bucket, prefix, keys, connector.open, sampler, with_versions=reads_all)
            with check.checking():
                await require_latest(checkpoint, SiteStore(origin_bucket, prefix))
            with check.checking():
                await require_exact_cutoffs(
                    checkpoint, SiteStore(origin_bucket, prefix), is_directory=bool(where.directory)
                )
            if not trusts_unsigned:
                with check.checking():
                    await require_no_copy(checkpoint, SiteStore(origin_bucket, prefix))
            return _Found(
                where, checkpoint, check, 1 + max(checkpoint.manifest.epoch, fence.owner.epoch if fence else 0)
            )

    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))  # until a node sets up its log
    environment, keys = node_environment(), master_keys(settings)
    name = options.place_of(Origin("", place))
    try:
        with progress(f"verifying {name}"):
            return asyncio.run(examine())
    except CheckpointDamaged as error:  # AWS_ENDPOINT_URL may name the cache, and not its origin
        raise CheckpointDamaged(f"{name}: {error}") from None
    except OriginError as error:
        raise Unrecoverable(f"{name} cannot be read: {error.detail}") from None


async def _prefix_in(origin_bucket: OriginBucket, prefix: str) -> str:
    """Return the prefix under which a site's state is stored, trying it with and without its trailing slash.

    A URL's prefix always ends with a slash, but `archive.key_prefix` need not.
    """
    with suppress(OriginError):  # reading the checkpoint reports it
        for each in (prefix, prefix.removesuffix("/")):
            if (await origin_bucket.sample(each + SITE_START)).objects:
                return each
    return prefix


def _require_home(place: Location, checkpoint: ClusterCheckpoint) -> None:
    """Raise Unrecoverable if a checkpoint was read from a copy of its bucket's origin.

    The bucket still names the original location, so the recovery would fence and use the original.
    """
    if origin := checkpoint.origins().get(checkpoint.manifest.home.bucket):
        urls = [each.location.url for each in (origin, origin.previous) if each]
        if without_links(place).url not in urls:
            raise Unrecoverable(f"this is a copy of the state at {urls[0]}; recover from there")


def _required_options(found: _Found) -> dict[str, object]:
    """Return the settings without which the origin of the checkpoint may refuse the new site's fence."""
    origin = found.checkpoint.origins().get(found.checkpoint.manifest.home.bucket)
    if origin and origin.previous and origin.previous.location.url == found.place.url:
        origin = origin.previous
    required: dict[str, object] = {"requester_pays": True} if found.place.requester_pays else {}
    if origin and origin.location.sse != "none":
        required["sse"] = origin.location.sse
    if origin and origin.location.sse_kms_key_id:
        required["sse_kms_key_id"] = origin.location.sse_kms_key_id
    return required


async def _open(connector: Connector, place: Location, settings: Settings) -> tuple[Location, OriginBucket, str]:
    """Open an origin, and return its location with the actual region, its bucket, and the prefix of its keys."""
    if (default := default_origin(settings)) and recover_config.is_default_origin(place, settings):
        return place, connector.open(default, configured_key(settings)), default.location.prefix
    if not place.directory:
        place = replace(place, region=await region_of(await connector.client(Origin("", place), None)))
    origin_bucket = connector.open(Origin("", place), None)
    prefix = await _prefix_in(origin_bucket, place.prefix)
    return replace(place, prefix=prefix), origin_bucket, prefix


def _configure(draft: _Draft, found: _Found, trusts_unsigned: bool) -> None:
    """Write the configuration of the new site, and its credentials file if that is missing. Raises ConfigError."""
    saved, place, is_default = found.checkpoint.configuration, found.place, not found.checkpoint.manifest.home.bucket
    sections, left_out = recover_config.client_sections(saved.tree if draft.is_new else {}, _tree(draft.text))
    sections |= recover_config.data_sections(saved.tree, draft.settings, place if is_default else None)
    if draft.settings.site.epoch < found.epoch:
        now_ms = node_environment().clock.now_ms()
        sections["site"] = {"epoch": found.epoch, "recovered_ms": now_ms}
        if trusts_unsigned:
            sections["site"] |= {"signed_since_ms": now_ms}
        if not is_default:
            sections["site"] |= {"url": place.url, "endpoint": place.endpoint_url, "region": place.region}
            sections["site"] |= _required_options(found)
    text = recover_config.with_sections(draft.text, sections)
    settings_of(_tree(text), os.environ, f"{draft.file.name}, with the lost site's settings")
    if "archive" in sections and (saved.tree["archive"].get("s3") or {}).get("credentials"):
        warn(f"note: add archive.s3.credentials to {draft.file}, or give every later start the same AWS_ variables")
    if left_out:
        warn(f"note: the lost site's {', '.join(left_out)} need secrets or files; add them to {draft.file}")
    try:
        draft.file.parent.mkdir(parents=True, exist_ok=True)
        if (keys_file := draft.settings.s3.credentials_file) and not keys_file.exists():
            quickstart.write_private(keys_file, json.dumps({"keys": saved.access_keys or []}), may_replace=True)
        if sections:
            quickstart.write_private(draft.file.resolve(), text, may_replace=True)
    except OSError as error:
        lines = () if draft.is_new else (f"or add this to {draft.file}:", *recover_config.lines_of(sections))
        raise ConfigError("\n".join((f"{error.filename}: {error.strerror}; make it writable", *lines))) from None
