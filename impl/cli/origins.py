"""`amberio origin`: attach buckets to origins, and manage what the cluster caches of them."""

import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Annotated, Final

import botocore.session
import msgspec
import typer
from rich.table import Table

from impl.api.admin.origins import Attachment, CacheStatus, Decision, Dropped, Flushed, PinStatus, Warmed
from impl.api.native.inputs import PREFIX
from impl.base.units import counted, duration, size
from impl.cli import origin_options as options
from impl.cli.declarations import command, group
from impl.cli.http import CommandError, NotFound, Unavailable
from impl.cli.nodes import reports
from impl.cli.origin_options import place_of, settings_of
from impl.cli.output import moment, table
from impl.cli.program import warn
from impl.cli.session import TIMEOUT_S, Session
from impl.host.progress import ProgressStep, progress
from impl.origin.cache.calls.operations import NodeReport
from impl.origin.definition.origin import Detachment, StoredKey
from impl.origin.remote.progress import Progress
from impl.services.buckets.transfers import TransferProgress


def _parse_bucket(text: str) -> str:
    bucket, prefix = _split(text)
    if prefix:
        raise typer.BadParameter(f"{text!r} has a prefix; name only the bucket")
    return bucket


Bucket = Annotated[str, typer.Argument(parser=_parse_bucket, help="A bucket of this cluster.")]
AnyOrigin = Annotated[str, typer.Argument(parser=_parse_bucket, help="A bucket, or '*' for the default origin.")]
RefusedPath = Annotated[
    str, typer.Argument(metavar="BUCKET/KEY", help="The object, as `amberio origin status` lists it.")
]
Keys = Annotated[str, typer.Argument(metavar="BUCKET[/PREFIX]", help="The keys that begin with this prefix, or all.")]
ObjectPath = Annotated[
    str,
    typer.Argument(metavar="BUCKET/KEY", help="The object. A path that ends with a slash means all objects below it."),
]
ConflictPath = Annotated[
    str, typer.Argument(metavar="BUCKET/KEY", help="The object, as `amberio origin conflicts` lists it.")
]
Credentials = Annotated[
    str | None,
    typer.Option(metavar="SOURCE", help=f"Take the origin's access key from this source: {options.SOURCES}."),
]
Wait = Annotated[
    bool,
    typer.Option(help="Wait until the objects of an exclusive bucket are transferred."),
]
RESOLVING = (
    "to resolve a conflict: amberio origin keep-ours PATH, or take-theirs PATH; a refusal: remove its cause and flush, "
    "or drop PATH. Each releases the changes that wait; after take-theirs or drop, they go ahead without the object"
)
POLL_S: Final = 1.0
NAMED_MAX: Final = 10

app = group("Attach buckets to cloud buckets, and manage their cache.")


@command(
    app,
    "origin attach photos s3://acme-photos --credentials profile:acme --ttl 5m",
    "origin attach logs s3://edge/site-7 --origin-endpoint https://minio:9000 --credentials file:minio.env",
)
@options.with_options
def attach(
    session: Session,
    bucket: Bucket,
    url: options.Url,
    *,
    credentials: Credentials = None,
    fields: options.Fields,
    wait: Wait = True,
) -> None:
    """Test an origin, and serve its objects in a bucket. A missing bucket is created.

    By default each node finds the origin's credentials itself, as any AWS client does. A key from your AWS variables
    (env), a profile or a file is sealed in the cluster. A profile also gives the origin's endpoint and region. A file
    has the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=..., or is from `aws configure export-credentials`.
    """
    key = options.credential_fields(credentials or "nodes", session.access_key_id)
    if credentials and credentials.startswith("profile:"):
        aws = botocore.session.Session(profile=credentials.removeprefix("profile:"))
        if fields["endpoint_url"] is None:
            fields["endpoint_url"] = options.configured_endpoint(aws, {})  # the variables describe the cluster
        fields["region"] = fields["region"] or aws.get_scoped_config().get("region")
    with progress(f"testing {url}"):
        result = session.admin("PUT", f"/buckets/{bucket}/origin", url=url, **fields, **key)
    _show_attachment(session, result, wait)


@command(app, "origin change photos --ttl 1h --serve-stale", "origin change photos --credentials file:new-key.env")
@options.with_options
def change(
    session: Session,
    bucket: Bucket,
    *,
    url: Annotated[
        str | None,
        typer.Option("--url", metavar="URL", help="Change to the origin at s3://BUCKET[/PREFIX] or file:///DIR."),
    ] = None,
    credentials: Credentials = None,
    fields: options.Fields,
    wait: Wait = True,
) -> None:
    """Change some settings of a bucket's origin. A new location or key is tested first.

    All objects of an exclusive bucket are copied to a new location, through the cluster.
    """
    fields["url"] = url
    if credentials:
        fields |= options.credential_fields(credentials, session.access_key_id)
    if all(value is None for value in fields.values()):
        raise CommandError("nothing to change; give an option, such as --ttl 5m")
    _show_attachment(session, session.admin("POST", f"/buckets/{bucket}/origin", **fields), wait)


@command(app, "origin detach photos", "origin detach photos --objects leave")
def detach(
    session: Session,
    bucket: Bucket,
    objects: Annotated[
        Detachment,
        typer.Option(
            metavar="ACTION", help="Choose what happens to an exclusive bucket's objects: fetch, leave or abandon."
        ),
    ] = "fetch",
    wait: Wait = True,
) -> None:
    """Detach a bucket from its origin, which keeps its objects. A shared bucket is then empty.

    An exclusive bucket is flushed. Then `fetch` brings all objects into the cluster, and `leave` removes them from it.
    `abandon` is for an origin that is lost: it sends no request, and removes the objects that only the origin had.
    """
    result = session.admin("DELETE", f"/buckets/{bucket}/origin", objects=objects)
    if wait:
        _await_transfer(session, bucket)
    session.show(result, f"{bucket} is {'being ' if _transfer_of(session, bucket) else ''}detached")


@command(app, "origin flush photos --wait")
def flush(
    session: Session,
    bucket: AnyOrigin,
    wait: Annotated[bool, typer.Option(help="Wait for an unreachable origin, late requests and a transfer.")] = False,
) -> None:
    """Upload to the origin everything that was written before this command.

    Exits with 1 if the origin refuses some objects. Without --wait, it also fails while a late request, as of a node
    that has crashed, could undo a change at the origin.
    """
    objects = size_bytes = failed = 0
    cursor = None
    with progress(f"flushing {bucket}") as shown, _FlushDisplay(session, bucket, shown) as display:
        while True:
            began_s = time.monotonic()
            try:
                step = msgspec.convert(session.admin("POST", f"/buckets/{bucket}/origin/flush", cursor=cursor), Flushed)
            except Unavailable as error:
                is_slow = display.is_moving and time.monotonic() - began_s >= TIMEOUT_S
                if not (wait or is_slow):
                    raise Unavailable(f"{error}; flush again later, or give --wait") from error
                display.show(str(error), is_error=True)
                time.sleep(POLL_S)
                continue
            objects, size_bytes, failed = (
                objects + step.objects,
                size_bytes + step.size_bytes,
                failed + len(step.failed),
            )
            warn(*(f"{path}: {reason}" for path, reason in step.failed.items()))
            display.show(f"{counted(objects, 'object')}, {size(size_bytes)}")
            if (cursor := step.next_cursor) is None:
                break
    if failed:
        warn(RESOLVING)
    elif wait:
        _await_transfer(session, bucket)
    session.show(
        {"objects": objects, "size_bytes": size_bytes, "failed": failed},
        f"the origin has {counted(objects, 'object')} of this cluster ({size(size_bytes)}), {failed:,} failed",
    )
    raise typer.Exit(1 if failed else 0)


@command(app, "origin list")
def list_origins(session: Session) -> None:
    """Show the buckets that have an origin. The default origin is listed as `*`."""
    result = session.admin("GET", "/origins")
    found = msgspec.convert(result, list[Attachment])
    rows = [(each.bucket, place_of(each.origin), settings_of(each.origin)) for each in found]
    session.show(result, table(("bucket", "origin", "settings"), rows) if rows else "no bucket has an origin")


@command(app, "origin status photos")
def status(session: Session, bucket: AnyOrigin) -> None:
    """Show whether a bucket's pins are ready for an outage, how much is cached, and how much traffic was saved.

    Saved is the traffic that the cache kept away from the origin. For example, if clients read 10 GB and the cache
    fetched 3 GB, it saved 7 GB. Warming counts as fetching. Each node counts from its last start. Exits with 1 if
    a pin is not ready, or if anything else is wrong.
    """
    result = session.admin("GET", f"/buckets/{bucket}/cache", probe=True)
    found = msgspec.convert(result, CacheStatus)
    session.show(result, *(f"{name:<11} {value}" for name, value in _summary(found)), "", _nodes_table(found))
    is_blocked = _quarantined(found) or (found.transfer and found.transfer.obstacles)
    is_ready = all(each.is_ready for each in found.pins)
    raise typer.Exit(1 if is_blocked or not is_ready or found.silent or any(map(_trouble, found.nodes.values())) else 0)


@command(app, "origin warm photos/2026/")
def warm(session: Session, keys: Keys) -> None:
    """Fetch objects into the cache, once. Exits with 1 if some cannot be read, or have not stayed in the cache.

    Warming stops when you interrupt the command. If you run it again, data that is already cached is not fetched.
    The objects may be evicted later. To keep them, use `amberio origin pin`.
    """
    bucket, prefix = _split(keys)
    objects = size_bytes = skipped = missing = 0
    cursor = None
    with progress(f"warming {keys}") as shown:
        while True:
            result = session.admin("POST", f"/buckets/{bucket}/cache/warm", prefix=prefix, cursor=cursor)
            step = msgspec.convert(result, Warmed)
            objects += step.objects
            size_bytes += step.size_bytes
            skipped += len(step.skipped)
            warn(*(f"{key}: {reason}" for key, reason in step.skipped.items()))
            warn(*[f"{key}: {reason}" for key, reason in step.missing.items()][: max(NAMED_MAX - missing, 0)])
            missing += len(step.missing)
            shown.update(f"warming {keys}: {counted(objects, 'object')}, {size(size_bytes)}")
            if (cursor := step.next_cursor) is None:
                break
    if not (objects or skipped or missing):
        warn(f"no key of {bucket} begins with {prefix!r}; the cache now knows this prefix as empty")
    outcome = f"{objects:,} warmed ({size(size_bytes)}), {skipped:,} skipped"
    if missing:
        outcome = (
            f"NOT WARM: {objects:,} fetched ({size(size_bytes)}), {skipped:,} skipped, {missing:,} not in the cache"
        )
        outcome += "; the cache may be too small" if missing > skipped else ""
    session.show({"objects": objects, "size_bytes": size_bytes, "skipped": skipped, "missing": missing}, outcome)
    raise typer.Exit(1 if skipped or missing else 0)


@command(app, "origin pin models/current/ --wait", "origin pin photos/train/ --copies 3 --interval 1h")
def pin(
    session: Session,
    keys: Keys,
    copies: Annotated[
        int | None,
        typer.Option(metavar="N", min=1, help="Keep each byte on this many nodes. The default is 2 in a cluster."),
    ] = None,
    interval: Annotated[
        float | None,
        typer.Option(
            metavar="DURATION",
            parser=options.parse_seconds,
            help="Compare the prefix with the origin this often. The default is 5m.",
        ),
    ] = None,
    wait: Annotated[
        bool, typer.Option(help="Wait until the pin is ready. Exit with 1 if it cannot get ready.")
    ] = False,
) -> None:
    """Keep all objects below a prefix readable without the origin.

    The command measures the prefix and reserves its space, or refuses if it does not fit. The cluster then fetches the
    objects and follows their changes, even if you interrupt the command. Run it again to change a pin's settings.
    """
    bucket, prefix = _split(keys)
    if interval is not None and interval < 1:
        raise CommandError(f"--interval is {duration(interval)}; use at least 1s")
    with progress(f"measuring {keys}") as shown:
        result = session.admin(
            "POST", f"/buckets/{bucket}/cache/pin", prefix=prefix, copies=copies, interval_s=interval
        )
        while (found := _pin_in(result, prefix)).is_fetching and wait:
            speed = _speed(msgspec.convert(result, CacheStatus).fetching)
            shown.update(f"pinning {keys}: {'; '.join((*speed, _held(found), found.reasons[-1]))}")
            time.sleep(POLL_S)
            with suppress(Unavailable):
                result = session.admin("GET", f"/buckets/{bucket}/cache")
    session.show(result, *_pin_lines(bucket, found))
    raise typer.Exit(1 if wait and not found.is_ready else 0)


@command(app, "origin unpin models/current/")
def unpin(session: Session, keys: Keys) -> None:
    """Remove a pin, so that its objects can be evicted from the cache again."""
    bucket, prefix = _split(keys)
    _pin_in(session.admin("GET", f"/buckets/{bucket}/cache"), prefix)
    result = session.admin("POST", f"/buckets/{bucket}/cache/pin", prefix=prefix, is_pinned=False)
    session.show(result, f"{bucket}/{prefix} is no longer pinned")


@command(app, "origin evict photos/2019/")
def evict(session: Session, keys: Keys) -> None:
    """Free the space of cached objects, unless they are pinned. Exits with 1 if a node does not answer."""
    bucket, prefix = _split(keys)
    dropped = msgspec.convert(session.admin("POST", f"/buckets/{bucket}/cache/evict", prefix=prefix), Dropped)
    session.show(dropped, f"{size(dropped.size_bytes)} evicted")
    if not dropped.size_bytes:
        warn("nothing is cached there, or it is pinned, or not safe at the origin yet")
    warn(*(f"{node} keeps its pages: {reason}" for node, reason in dropped.silent.items()))
    raise typer.Exit(1 if dropped.silent else 0)


@command(app, "origin invalidate photos/index.json")
def invalidate(session: Session, keys: Keys) -> None:
    """Make the next read of each key ask the origin. The data of unchanged objects stays cached.

    An exclusive bucket keeps what was written through the cluster. For such a bucket, the command exits with 1 if a
    node has not confirmed the invalidation.
    """
    bucket, prefix = _split(keys)
    dropped = msgspec.convert(session.admin("POST", f"/buckets/{bucket}/cache/invalidate", prefix=prefix), Dropped)
    if dropped.silent:
        status = msgspec.convert(session.admin("GET", f"/buckets/{bucket}/cache"), CacheStatus)
        if not status.origin.is_shared:
            warn(*(f"{node} has not invalidated {keys}: {reason}" for node, reason in dropped.silent.items()))
            raise typer.Exit(1)
    session.show(dropped, f"{keys} is invalidated")


@command(app, "origin lag")
def lag(session: Session) -> None:
    """Show the changes that each node has yet to upload to exclusive origins.

    The figures come from the nodes' queues; `amberio durability` verifies what the origin holds. Exits with 1 if a node
    does not answer or reports an error of an origin.
    """
    found, is_whole = reports(session)
    lags = {node: report.origin for node, report in found.items() if report.origin is not None}
    if not lags:
        raise CommandError("this cluster has no exclusive origin; see docs/operate/origins.md")
    rows = [
        (node, of.pending, size(of.pending_bytes), f"{of.oldest_s:.0f} s", of.quarantined, of.trouble)
        for node, of in lags.items()
    ]
    session.show(lags, table(("node", "waiting", "size", "oldest", "refused", "trouble"), rows))
    raise typer.Exit(0 if is_whole and not any(of.trouble for of in lags.values()) else 1)


@command(app, "origin ship photos/2026/")
def ship(session: Session, path: ObjectPath) -> None:
    """Upload objects to the origin now, whatever its mode, and read them back. Exits with 1 unless all succeed."""
    _for_each(session, path, "ship", "shipped")


@command(app, "origin restore photos/cat.jpg")
def restore(session: Session, path: ObjectPath) -> None:
    """Bring objects back from the origin to the disks, with all versions, verified. Exits with 1 unless all succeed."""
    _for_each(session, path, "restore", "restored")


@command(app, "origin conflicts")
def conflicts(session: Session) -> None:
    """List the objects that someone else has changed at an exclusive origin. Exits with 1 if there are any.

    The node that you call lists only the objects of which it is a replica. `amberio origin lag` includes the conflicts
    of each node in its column REFUSED.
    """
    found, after = [], ""
    while page := session.admin("GET", "/origins/shipping", after=after)["refused"]:
        found += [each for each in page if each["is_conflict"]]
        after = page[-1]["path"]
    rows = [(each["path"], each["reason"]) for each in found]
    session.show(found, table(("path", "conflict"), rows) if rows else "no conflicts")
    raise typer.Exit(1 if found else 0)


@command(app, "origin keep-ours photos/cat.jpg", name="keep-ours")
def keep_ours(session: Session, path: ConflictPath) -> None:
    """Resolve a conflict: replace the origin's object by the cluster's, or delete it if that is deleted."""
    session.show(_resolve(session, path, "keep-ours"), f"{path}: kept ours")


@command(app, "origin take-theirs photos/cat.jpg", name="take-theirs")
def take_theirs(session: Session, path: ConflictPath) -> None:
    """Resolve a conflict: replace the cluster's object by the origin's, or delete it if that is deleted."""
    session.show(_resolve(session, path, "take-theirs"), f"{path}: took theirs")


@command(app, "origin retry photos/cat.jpg")
def retry(session: Session, path: RefusedPath) -> None:
    """Upload an object that its origin has refused, without waiting for the next automatic retry."""
    session.show(_resolve(session, path, "retry"), f"{path}: shipped")


@command(app, "origin drop photos/cat.jpg")
def drop(session: Session, path: RefusedPath) -> None:
    """Stop trying to upload an object that its origin refuses. The object stays in the cluster.

    THE DELETES AND OVERWRITES THAT WAIT FOR IT THEN GO AHEAD. If the object is a renamed file, for example, the origin
    loses the file under its old name too. To avoid that, first ship a copy under a key that the origin accepts.
    """
    released = "deletes and overwrites no longer wait for it"
    session.show(_resolve(session, path, "drop"), f"{path}: will not be shipped in the background; {released}")


class _FlushDisplay:
    """The progress line of a flush. A thread adds the rate, because one step of a flush may take minutes."""

    def __init__(self, session: Session, bucket: str, shown: ProgressStep) -> None:
        self._session, self._bucket, self._shown = session, bucket, shown
        self._shipping: Progress | None = None
        self._state, self._is_error = "", False
        self._ended = threading.Event()

    def __enter__(self) -> "_FlushDisplay":
        threading.Thread(target=self._poll, name="flush", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()

    @property
    def is_moving(self) -> bool:
        return self._shipping is not None and self._shipping.bytes_per_s > 0

    def show(self, state: str, *, is_error: bool = False) -> None:
        """Show a text after the rate. An error is shown only while nothing moves."""
        self._state, self._is_error = state, is_error
        self._update()

    def _poll(self) -> None:
        while not self._ended.wait(POLL_S):
            try:
                result = self._session.admin("GET", f"/buckets/{self._bucket}/cache")
                self._shipping = msgspec.convert(result, CacheStatus).shipping
            except CommandError:  # The flush reports its own errors.
                self._shipping = None
            self._update()

    def _update(self) -> None:
        state = "" if self._is_error and self.is_moving else self._state
        details = "; ".join(filter(None, (*_speed(self._shipping), state)))
        self._shown.update(f"flushing {self._bucket}{details and ': '}{details}")


def _speed(found: Progress | None) -> list[str]:
    return [found.summary, *([f"warning: {found.warning}"] if found.warning else [])] if found else []


def _resolve(session: Session, path: str, decision: Decision) -> object:
    return session.admin("POST", "/origins/quarantine", path=path, decision=decision)


def _for_each(session: Session, named: str, route: str, verb: str) -> None:
    paths: Iterable[tuple[str, bool]] = ((named, False),)
    if named.endswith("/"):
        with_deleted = "true" if route == "restore" else "false"  # a delete marker may hide versions
        pages = session.pages(f"{PREFIX}/blobs", prefix=named, exact="true", include_deleted=with_deleted)
        paths = ((item["path"], item["deleted"]) for page in pages for item in page["items"])
    done = failed = 0
    may_be_evicted = False
    with progress(named) as shown:
        for path, is_deleted in paths:
            try:
                may_be_evicted |= session.admin("POST", f"/origins/{route}", path=path).get("may_be_evicted", False)
                done += 1
            except Unavailable:
                raise
            except CommandError as error:
                if not (is_deleted and isinstance(error, NotFound)):
                    warn(f"{path}: {error}")
                    failed += 1
            shown.update(f"{done:,} {verb}")
    session.show({verb: done, "failed": failed}, f"{done:,} {verb}, {failed:,} failed")
    if may_be_evicted:
        warn("eviction is on, so they may leave the disks again; to keep them, set archive.evict to false")
    if not done and not failed:
        warn(f"no object begins with {named!r}")
    raise typer.Exit(1 if failed or not done else 0)


def _split(keys: str) -> tuple[str, str]:
    bucket, _, prefix = keys.removeprefix("s3://").partition("/")
    if not bucket:
        raise typer.BadParameter(f"{keys!r} names no bucket")
    return bucket, prefix


def _transfer_of(session: Session, bucket: str) -> TransferProgress | None:
    try:
        return msgspec.convert(session.admin("GET", f"/buckets/{bucket}/cache"), CacheStatus).transfer
    except CommandError:
        if any(each["bucket"] == bucket for each in session.admin("GET", "/origins")):
            raise
        return None


def _await_transfer(session: Session, bucket: str) -> None:
    """Show progress until a bucket's objects are transferred. The transfer continues if this is interrupted."""
    reported: list[str] = []
    with progress(f"transferring {bucket}") as shown:
        while transfer := _transfer_of(session, bucket):
            shown.update(f"transferring {bucket}: {counted(transfer.objects, 'object')}, {size(transfer.size_bytes)}")
            warn(*(line for line in transfer.obstacles if line not in reported))
            if transfer.failed and not reported:
                warn(f"the transfer waits for these objects; {RESOLVING}")
            reported = transfer.obstacles or reported
            time.sleep(POLL_S)


def _show_attachment(session: Session, result: object, wait: bool) -> None:
    found = msgspec.convert(result, Attachment)
    if wait and found.origin.transfer:
        _await_transfer(session, found.bucket)
    session.show(result, f"{found.bucket} is attached to {place_of(found.origin)} ({settings_of(found.origin)})")
    options.warn_of_ignored_conditions(found.origin)
    if not (found.origin.is_shared or found.origin.is_read_only):
        warn(
            "note: `amberio recover` will need the master keys. Keep copies of auth.cluster_secret and of each secret "
            "in encryption.keys outside this site, one in each file"
        )


def _pin_in(result: object, prefix: str) -> PinStatus:
    found = msgspec.convert(result, CacheStatus)
    pins = {each.prefix: each for each in found.pins}
    if prefix not in pins:
        named = ", ".join(f"{found.bucket}/{each}" for each in pins)
        raise CommandError(f"there is no pin {found.bucket}/{prefix}; pinned: {named or 'nothing'}")
    return pins[prefix]


def _held(found: PinStatus) -> str:
    lacking = f"; incomplete: {counted(found.missing_objects, 'object')}, {size(found.missing_bytes)}"
    return f"{counted(found.objects, 'object')}, {size(found.size_bytes)}{lacking if found.missing_objects else ''}"


def _pin_lines(bucket: str, found: PinStatus) -> Iterator[str]:
    yield f"{bucket}/{found.prefix} is {'ready' if found.is_ready else 'NOT READY'}: {_held(found)}"
    copies = "1 copy" if found.copies == 1 else f"{found.copies} copies"
    yield f"  {copies}, {size(found.reserved_bytes)} reserved on each node"
    last = f"last at {moment(found.compared_ms)}" if found.compared_ms else "but not all keys have been yet"
    yield f"  compared with the origin every {duration(found.interval_s)}, {last}"
    yield from (f"  {reason}" for reason in found.reasons)
    if found.is_ready and not found.objects:
        yield "  warning: the origin lists no object with this prefix; check its spelling"
    if found.warning:
        yield f"  warning: {found.warning}"


def _summary(found: CacheStatus) -> Iterator[tuple[str, str]]:
    origin = found.origin
    yield "origin", place_of(origin)
    yield "settings", settings_of(origin)
    key = origin.credentials
    if not origin.location.directory:
        yield "credentials", key.access_key_id if isinstance(key, StoredKey) else key.replace("environment", "nodes")
    if origin.scope == "bucket":  # reads and bodies are counted by attached bucket
        yield "cached", size(found.cached_bytes)
        yield "pinned", size(found.pinned_bytes) if found.pins else "nothing"
        yield from (("", line) for each in found.pins for line in _pin_lines(found.bucket, each))
        yield from (("fetching", line) for line in _speed(found.fetching))
        ratios = f"{found.hit_ratio or 0:.1%} of requests, {found.byte_hit_ratio or 0:.1%} of bytes"
        yield "hit ratio", "no reads yet" if found.hit_ratio is None else ratios
        yield "saved", f"{counted(found.saved_requests, 'request')}, {size(found.saved_bytes)}"
    if lags := [report.lag for report in found.nodes.values() if report.lag]:
        most, oldest_s = max(lags, key=lambda lag: lag.pending), max(lag.oldest_s for lag in lags)
        changes = counted(most.pending, "change")
        yield "lag", f"up to {changes} on a node ({size(most.pending_bytes)}), for {oldest_s:.0f} s"
        yield from (("shipping", line) for line in _speed(found.shipping))
        if dirty := max((lag.dirty_bytes for lag in lags), key=lambda sizes: sum(sizes.values())):
            named = ", ".join(f"{size(size_bytes)} {reason}" for reason, size_bytes in dirty.items())
            yield "dirty", f"not evictable yet on the fullest node: {named}"
    if unchecked := [node for node, report in found.nodes.items() if report.lag and report.lag.is_fence_unchecked]:
        yield "fence", f"unchecked on {', '.join(unchecked)}, so this site may have been replaced"
    if quarantined := _quarantined(found):
        yield from (("not shipped", f"{path}: {reason}") for path, reason in sorted(quarantined.items()))
        yield from (("holds back", f"{path}: {counted(count, 'later change')}") for path, count in _held_back(found))
        yield "", RESOLVING
    if transfer := found.transfer:
        yield (
            "detaching" if origin.is_detaching else "transfer",
            f"{origin.transfer}: {counted(transfer.objects, 'object')}, {size(transfer.size_bytes)}",
        )
        yield from (("waits for", line) for line in transfer.obstacles)


def _held_back(found: CacheStatus) -> list[tuple[str, int]]:
    """Return each quarantined path for which changes wait, with the highest number of them on any node."""
    counts = sorted(pair for its in found.nodes.values() if its.lag for pair in its.lag.held_back.items())
    return list(dict(counts).items())


def _quarantined(found: CacheStatus) -> dict[str, str]:
    named = {path: why for its in found.nodes.values() if its.lag for path, why in its.lag.quarantined.items()}
    return {path: "quarantined" for path, _ in _held_back(found)} | named


def _nodes_table(found: CacheStatus) -> Table:
    if found.origin.scope == "all":
        silent = ((node, f"no answer: {reason}") for node, reason in found.silent.items())
        return table(("node", "trouble"), [*((node, _trouble(its)) for node, its in found.nodes.items()), *silent])
    rows: list[tuple[str | None, ...]] = [
        (
            node,
            size(its.usage.cached_bytes),
            f"{size(its.used_bytes)} of {size(its.limit_bytes)}",
            *(f"{count:,}" for count in (its.traffic.reads, its.traffic.fetches, its.traffic.stale_reads)),
            _trouble(its),
        )
        for node, its in found.nodes.items()
    ]
    rows += [(node, *[None] * 5, f"no answer: {reason}") for node, reason in found.silent.items()]
    return table(("node", "cached", "all buckets", "reads", "fetches", "stale", "trouble"), rows)


def _trouble(report: NodeReport) -> str | None:
    reasons = {
        "origin": report.traffic.trouble,
        "disk": report.disk_trouble,
        "event queue": report.queue_trouble,
        "fenced": report.lag and report.lag.fenced,
        "writes are refused": report.lag and report.lag.throttled,
    }
    return "; ".join(f"{where}: {reason}" for where, reason in reasons.items() if reason) or None
