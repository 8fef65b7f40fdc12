"""The command `amberio cache`, which serves a cloud bucket through a cache on this machine.

The command starts nodes as `quickstart` does, and attaches one bucket to its origin through the admin API. The nodes
find the origin's credentials in this process's environment, so no credentials are stored, and expiring ones are
renewed. A later start sends only the settings that have changed, and needs the origin only to test a new location or
key.
"""

import os
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event
from typing import Annotated

import botocore.session
import msgspec
import typer
from botocore.exceptions import BotoCoreError

from impl.access.credentials import Credential
from impl.api.admin.origins import Attachment
from impl.base.errors import AmberioError, ConfigError
from impl.base.units import size
from impl.cli import origin_options as options
from impl.cli.declarations import group, parse_size
from impl.cli.program import NODE_EXIT_CODES, Command, Host, HttpWorkers, NodeCount, Port, epilog, warn
from impl.cli.session import Session
from impl.config.storage import DEFAULT_KEY
from impl.host.progress import progress
from impl.origin.definition.options import OriginOptions, edited
from impl.origin.definition.origin import Location, Origin
from impl.server import quickstart
from impl.server.cache_keys import admin_key_lines, admin_session, client_key_lines, stored_client_key
from impl.server.quickstart import QuickstartOptions, TrialDirectory
from impl.services.rules.bucket import check_bucket_name

EXAMPLES = (
    "cache s3://photos --size 100G",
    "cache s3://noaa-ghcn-pds --no-sign-request --ttl 1d --serve-stale",
    "cache s3://edge/site-7 --name site --endpoint-url https://minio:9000 --nodes 3",
)
Size = Annotated[
    int | None,
    typer.Option(
        "--size",
        parser=parse_size,
        metavar="SIZE",
        help="Limit the cache to this size, for all nodes together. Default: 10G for each.",
    ),
]
Anonymous = Annotated[
    bool | None,
    typer.Option(
        "--no-sign-request/--sign-request",
        help="Send unsigned requests to the origin, as for a public bucket, or signed ones.",
    ),
]


@options.with_options
def cache(
    url: options.Url,
    *,
    size_bytes: Size = None,
    data: Annotated[Path, typer.Option(metavar="DIR", help="Keep the cache, keys and logs in this directory.")] = Path(
        "amberio-cache"
    ),
    name: Annotated[
        str | None, typer.Option(metavar="BUCKET", help="Serve the bucket under this name instead of its own.")
    ] = None,
    endpoint_url: Annotated[
        str | None, typer.Option(metavar="URL", help="Reach the origin at this S3 endpoint instead of AWS.")
    ] = None,
    profile: Annotated[
        str | None, typer.Option(metavar="NAME", help="Access the origin with this profile of the AWS CLI.")
    ] = None,
    is_anonymous: Anonymous = None,
    fields: options.Fields,
    nodes: NodeCount = None,
    host: Host = None,
    port: Port = None,
    workers: HttpWorkers = None,
) -> None:
    """Serve a cloud bucket through a cache on this machine.

    The origin's credentials, region and endpoint are found as the AWS CLI finds them. The credentials are not stored.
    The printed access key can reach only the objects of this bucket. The administrator's key is in the file admin.env
    in the --data directory.

    A later start keeps the cached data, applies the options that you give, and keeps all other settings. You cannot
    change --nodes, --host or --port later, or switch to or from the shared mode.
    """
    default_endpoint, default_region = select_profile(profile)
    fields["url"] = url
    fields["endpoint_url"] = default_endpoint if endpoint_url is None else endpoint_url
    fields["credentials"] = {None: None, True: "anonymous", False: "environment"}[is_anonymous]
    # A later start may leave out the mode. Only the node knows it, so assume one that fits the other options.
    has_events = fields.get("event_queue_url") or fields.get("event_token_sha256")
    location = _edited(Origin("", Location(), mode="shared" if has_events else "write_back"), fields).location
    bucket = check_bucket_name(name or location.bucket or Path(location.directory).name)

    def attach_and_greet() -> str:
        with progress(f"attaching {url}"):
            session = admin_session(trial, key)
            may_be_attached.set()
            try:
                origin = _attach(session, bucket, fields, default_region)
            except AmberioError:
                # In an exclusive mode, a failed attempt may have left a fence that only this site can use again.
                if fields.get("mode") in (None, "shared") and _has_no_origin(session):
                    may_be_attached.clear()
                raise
        options.warn_of_ignored_conditions(origin)
        if not (origin.is_shared or origin.is_read_only):
            warn(f"note: keep a copy of {_export_master_key(trial)} on another machine; `amberio recover` needs it")
        if shortage:
            warn(shortage)
        return _greeting(trial, key, bucket, origin)

    with _removed_if_refused(data) as may_be_attached:
        trial = quickstart.prepare(data, QuickstartOptions(nodes, host, port, cache_bytes=size_bytes))
        key = _admin_key(trial, bucket, location)
        shortage = _shortage_of_space(trial, trial.settings.cache.directory or data)  # before the nodes change any file
        raise typer.Exit(quickstart.run_nodes(trial, attach_and_greet, workers))


app = group()
app.command(cls=Command, epilog=epilog(EXAMPLES, NODE_EXIT_CODES))(cache)


def select_profile(profile: str | None) -> tuple[str | None, str | None]:
    """Select an AWS profile for this process and its child nodes by changing `os.environ`.

    Args:
        profile: The name of the profile. Credentials in the environment are removed, because they would override it.
            None leaves the environment unchanged.

    Returns:
        The endpoint URL and the region that the AWS CLI would use. Each is None if it is not configured.

    Raises:
        ConfigError: The profile does not exist, or the AWS configuration is invalid.
    """
    if profile is not None:
        for overriding in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_DEFAULT_PROFILE"):
            os.environ.pop(overriding, None)
        os.environ["AWS_PROFILE"] = profile
    aws = botocore.session.Session()
    try:
        region = os.environ.get("AWS_REGION") or aws.get_config_variable("region")
        return options.configured_endpoint(aws, os.environ), region or None
    except BotoCoreError as error:
        raise ConfigError(f"{error}; see aws configure list-profiles") from None


@contextmanager
def _removed_if_refused(directory: Path) -> Iterator[Event]:
    """Create a directory if it is missing, and undo that if the `with` block raises an AmberioError.

    The block must keep the yielded event set while an origin may be attached. The directory is then never removed,
    because it holds the master key.
    """
    is_new, may_be_attached = False, Event()
    with suppress(OSError):  # The directory exists, or `quickstart.prepare` reports why it cannot.
        directory.mkdir(parents=True)
        is_new = True
    try:
        yield may_be_attached
    except AmberioError:
        if is_new and not may_be_attached.is_set():
            shutil.rmtree(directory, ignore_errors=True)
        raise


def _admin_key(trial: TrialDirectory, bucket: str, location: Location) -> Credential:
    """Return the root key. Raises ConfigError if there is none, or if the cache would be its own origin."""
    if (key := quickstart.root_key(trial.settings)) is None:
        raise ConfigError(f"{trial.configuration} names no root key; add one, or give another --data")
    printed = stored_client_key(trial.directory, bucket)
    own_key_ids = {key.identity.access_key_id, *([printed.access_key_id] if printed else [])}
    if location.endpoint_url in trial.urls or os.environ.get("AWS_ACCESS_KEY_ID") in own_key_ids:
        raise ConfigError("the AWS key or endpoint is the cache's own; start it in a shell that has the origin's")
    return key


def _has_no_origin(session: Session) -> bool:
    with suppress(AmberioError):
        return not session.admin("GET", "/origins")
    return False


def _export_master_key(trial: TrialDirectory) -> Path:
    """Write the master key to `master.key`, for `recover --key`, and return the file that the user must back up.

    The configuration file is returned instead if it has several master keys or one with a custom name, or if
    `master.key` cannot be written.
    """
    keys = trial.settings.encryption.keys
    if [key.name for key in keys] in ([], [DEFAULT_KEY]):
        with suppress(OSError):
            file, secret = (
                trial.directory / "master.key",
                keys[0].secret if keys else trial.settings.auth.cluster_secret,
            )
            quickstart.write_private(file, f"{secret}\n", may_replace=True)
            return file
    return trial.configuration


def _shortage_of_space(trial: TrialDirectory, directory: Path) -> str | None:
    """Return a warning if the disk of a directory has too little space for the configured cache, or else None."""
    limit_bytes = trial.settings.cache.size_bytes * len(trial.settings.nodes)
    try:
        if (space_bytes := shutil.disk_usage(directory).free) < limit_bytes:
            space_bytes += sum(file.lstat().st_size for file in directory.rglob("*"))
    except OSError:
        return None  # the nodes report a directory that they cannot use
    if space_bytes >= limit_bytes:
        return None
    return (
        f"warning: --size is {size(limit_bytes)}, but {directory} has space for {size(space_bytes)}, so the cache will "
        "nearly fill that disk; give a lower --size or another --data"
    )


def _edited(origin: Origin, fields: Mapping[str, object]) -> Origin:
    try:
        return edited(origin, msgspec.convert({"bucket": "", **fields}, OriginOptions))
    except msgspec.ValidationError as error:
        raise ConfigError(f"an option is invalid: {error}") from None


def _attach(session: Session, bucket: str, fields: dict[str, object], default_region: str | None) -> Origin:
    """Attach a bucket to its origin, or update an existing attachment, and return the resulting origin.

    Raises:
        AmberioError: The options in `fields` are invalid, or the admin API refuses them.
    """
    attachments = msgspec.convert(session.admin("GET", "/origins"), list[Attachment])
    before = next((each.origin for each in attachments if each.bucket == bucket), None)
    if before is None:
        method, fields = "PUT", fields | {"region": fields["region"] or default_region}
    else:
        method, fields = "POST", _changes(bucket, before, fields)
        if fields["credentials"] is None and _edited(before, fields) == before:
            return before
    return msgspec.convert(session.admin(method, f"/buckets/{bucket}/origin", **fields), Attachment).origin


def _changes(bucket: str, before: Origin, fields: dict[str, object]) -> dict[str, object]:
    """Return the options to send for a bucket that is already attached to the origin `before`.

    Options that would cause a needless test of the origin are set to None.

    Raises:
        ConfigError: The options would switch to or from the shared mode, or move an exclusive origin.
    """
    if fields.get("mode") and (fields["mode"] == "shared") != before.is_shared:
        leave = "" if before.is_shared else " --objects leave"
        raise ConfigError(
            f"{bucket} is attached in the mode {before.mode}; give another --data, or start it without --mode, run "
            f"`amberio origin detach {bucket}{leave}` with the key in admin.env, and start it again"
        )
    old, new = before.location, _edited(before, fields).location
    if (old.url, old.endpoint_url) == (new.url, new.endpoint_url):
        credentials = None if fields["credentials"] == before.credentials else fields["credentials"]
        return fields | {"credentials": credentials, "region": None}  # the recorded region has passed the test
    if not before.is_shared:  # a stray AWS_ENDPOINT_URL must not move all objects
        raise ConfigError(
            f"{bucket} is attached to {options.place_of(before)}; give another --name or --data, "
            "or move its objects with amberio origin change"
        )
    kept = "anonymous" if before.credentials == "anonymous" else "environment"
    return fields | {"credentials": fields["credentials"] or kept}


def _greeting(trial: TrialDirectory, key: Credential, bucket: str, origin: Origin) -> str:
    """Return the instructions to print once the cache is serving. Indented lines can be pasted into a shell."""
    limit = size(trial.settings.cache.size_bytes * len(trial.settings.nodes))
    return "\n".join(
        [
            f"The bucket {bucket} caches up to {limit} of {options.place_of(origin)} ({options.settings_of(origin)})",
            *quickstart.whereabouts(trial),
            *client_key_lines(trial, key, bucket, origin),
            *admin_key_lines(trial, key, f"origin status {bucket}"),
        ]
    )
