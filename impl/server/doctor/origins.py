"""The checks of what is behind the cluster: the origins of buckets, the archive and the registry."""

import secrets
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from impl.api.admin.examination import Finding
from impl.api.admin.findings import Check, compare_clock
from impl.base.environment import RealClock
from impl.base.errors import AmberioError, OriginUnavailable, OutcomeUnknown
from impl.base.s3_errors import OriginRefusal
from impl.cluster.registry.embedded import ExternalRegistry, Wanted, understood
from impl.config.tiers import ArchiveSettings
from impl.origin.bucket.tree import check_root
from impl.origin.client.client import OriginClient, OriginLink
from impl.origin.client.probe import probe
from impl.origin.client.requests import OriginRequest, signed
from impl.origin.client.transport import Transport, TransportError
from impl.origin.definition import AccessKey, Location, Origin
from impl.server.doctor.machine import check_directory

ORIGINS: Final = Check("origins")
REGISTRY: Final = Check("registry")
_PERMISSIONS: Final = "s3:ListBucket, GetObject, PutObject, DeleteObject and AbortMultipartUpload"


async def check_origin(name: str, origin: Origin, key: AccessKey | None, transport: Transport) -> list[Finding]:
    """Repeat the test that attaching makes, with a link of its own, so that the node's state and metrics stay."""
    clock, subject = RealClock(), f"{name} ({origin.location.url} at {origin.location.endpoint_url or 'AWS'})"
    sent_s = time.time()
    try:
        response = await transport.send(signed(OriginRequest("HEAD"), origin.location, key, clock.now_ms()))
        response.close()
    except TransportError as error:
        remedy = "check the endpoint, the network, HTTPS_PROXY and AWS_CA_BUNDLE"
        return [ORIGINS("error", f"{subject} cannot be reached: {error}", remedy)]
    its_clock = compare_clock(name, response.headers.get("date", ""), sent_s, time.time())
    region = response.headers.get("x-amz-bucket-region", origin.location.region)
    # with a time of its own, the test does not wait for one
    client = OriginClient(replace(origin, exclusive_since_ms=1), key, OriginLink(clock), transport, clock)
    try:
        found = await probe(client, secrets.token_hex(16))
    except OriginRefusal as refusal:
        text = f"{subject} refuses a test: {str(refusal).rstrip('.')}"
        return [ORIGINS("error", text, _remedy(refusal, origin, region)), its_clock]
    except (OriginUnavailable, OutcomeUnknown) as error:
        text = f"{subject} fails during a test: {client.link.traffic.trouble or error}"
        return [ORIGINS("error", text, "check the store, and any proxy in front of it"), its_clock]
    return [_check_conditions(subject, origin, found), its_clock]


async def check_s3_archive(archive: ArchiveSettings, transport: Transport, *, is_read_only: bool) -> list[Finding]:
    """The archive is used whatever conditions it ignores."""
    s3 = archive.s3
    assert s3 is not None
    location = Location(s3.bucket, archive.key_prefix, s3.endpoint_url, s3.region, s3.addressing)
    origin = Origin("", location, mode="write_through", is_read_only=is_read_only, accepts_ignored_conditions=True)
    try:
        own = s3.access_key_id and s3.secret_access_key and (s3.access_key_id, s3.secret_access_key, s3.session_token)
        key = AccessKey(*own) if own else await transport.default_key()
    except TransportError as error:
        return [ORIGINS("error", f"the archive: {error}", "check AWS_PROFILE, or give archive.s3.credentials")]
    if key is None:
        return [ORIGINS("error", "the archive has no credentials", "give archive.s3.credentials, or AWS's variables")]
    return await check_origin("the archive", origin, key, transport)


def check_directory_archive(directory: Path) -> Iterator[Finding]:
    """Blocks."""
    try:
        check_root(directory, was_there=False)
    except AmberioError as error:
        yield from ORIGINS.of_error(error, "give archive.directory.path an empty directory")
    except OSError as error:
        yield ORIGINS(
            "error", f"the archive {directory} cannot be read: {error.strerror}", "chown it to the node's user"
        )
    else:
        yield from check_directory(directory, may_be_remote=True)


def check_registry(registry: ExternalRegistry, wanted: Wanted) -> Iterator[Finding]:
    """Blocks."""
    try:
        if (record := registry.read()) is not None:
            understood(record, wanted)
    except AmberioError as error:
        yield from REGISTRY.of_error(error, "check the section registry")
    else:
        yield REGISTRY("ok", f"{registry.name} has {'this cluster' if record else 'no cluster yet'}")


def _remedy(refusal: OriginRefusal, origin: Origin, region: str) -> str:
    if refusal.status == 404:
        return "create the bucket, or check its name"
    if region != origin.location.region:
        return f"use the region {region}"
    if refusal.status == 503:
        return "try again when the store has less load"
    needed = "s3:ListBucket and GetObject" if origin.is_read_only else _PERMISSIONS
    return f"check the credentials, and that they allow {needed}"


def _check_conditions(subject: str, recorded: Origin, found: Origin) -> Finding:
    if found.is_read_only:
        return ORIGINS("ok", f"{subject} answers; it is read-only")
    if recorded.id and (new := sorted(set(found.ignored_conditions) - set(recorded.ignored_conditions))):
        text = f"{subject} ignores {', '.join(new)}, which it checked when it was attached"
        return ORIGINS("error", text, "undo the change of the store or its proxy, or attach the bucket anew")
    if found.unsafe_conditions:
        text = f"{subject} ignores {', '.join(found.unsafe_conditions)}, so a late request could undo a newer write"
        return ORIGINS("warning", text, "use a store, or a release of it, that checks these conditions")
    ignored = ", ".join(found.ignored_conditions) or "no condition"
    return ORIGINS("ok", f"{subject} can be listed and written, and ignores {ignored}")
