"""The checks of origins and of the external registry for `amberio doctor`."""

import secrets
import time
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from impl.api.admin.examination import Finding
from impl.api.admin.findings import Check, compare_clock
from impl.base.errors import AmberioError, NegativeResponse, OriginError, OriginUnavailable
from impl.cluster.registry.embedded import ExternalRegistry, Wanted, understood
from impl.origin.definition.origin import AccessKey, Origin
from impl.origin.remote.bucket.tree import check_root
from impl.origin.remote.client.client import OriginClient
from impl.origin.remote.client.probe import probe
from impl.origin.remote.client.requests import OriginRequest
from impl.origin.remote.connector import machine_connector
from impl.server.doctor.machine import check_directory

ORIGINS: Final = Check("origins")
REGISTRY: Final = Check("registry")
_PERMISSIONS: Final = "s3:ListBucket, GetObject, PutObject, DeleteObject and AbortMultipartUpload"


async def check_origin(name: str, origin: Origin, key: AccessKey | None) -> Sequence[Finding]:
    """Test an origin in the same way as when a bucket is attached, and return the findings.

    The test opens its own connections, so it does not affect the node's state or metrics. `name` identifies the origin
    in the findings.
    """
    if directory := origin.location.directory:
        return await ORIGINS.in_thread(name, partial(_check_directory, Path(directory), was_there=origin.is_tested))
    async with machine_connector() as connector:
        try:  # with a time of its own, the test does not wait for one
            client = await connector.client(replace(origin, exclusive_since_ms=1), key)
        except OriginUnavailable as error:
            return list(ORIGINS.of_error(f"{name}: {error}", "check AWS_PROFILE and AWS_CA_BUNDLE"))
        return await _check_store(name, client)


async def _check_store(name: str, client: OriginClient) -> list[Finding]:
    origin, sent_s = client.origin, time.time()
    subject = f"{name} ({origin.location.url} at {origin.location.endpoint_url or 'AWS'})"
    try:
        headers = (await client.send(OriginRequest("HEAD"))).headers
    except OriginError as error:
        if not error.reply.status:
            remedy = "check the endpoint, the network, HTTPS_PROXY and AWS_CA_BUNDLE"
            return [ORIGINS("error", f"{subject} cannot be reached: {error.detail}", remedy)]
        headers = dict(error.reply.headers)
    its_clock = compare_clock(name, headers.get("date", ""), sent_s, time.time())
    try:
        found = await probe(client, secrets.token_hex(16))
    except NegativeResponse as refusal:
        text = f"{subject} refuses a test: {str(refusal).rstrip('.')}"
        return [ORIGINS("error", text, _remedy(refusal, origin)), its_clock]
    except OriginUnavailable as error:
        text = f"{subject} fails during a test: {client.link.traffic.trouble or error}"
        return [ORIGINS("error", text, "check the endpoint, the store, and any proxy in front of it"), its_clock]
    return [_check_conditions(subject, origin, found), its_clock]


def _check_directory(directory: Path, *, was_there: bool) -> Iterator[Finding]:
    """Check an origin that is a directory. This function blocks."""
    try:
        check_root(directory, was_there=was_there)
    except AmberioError as error:
        yield from ORIGINS.of_error(error, "give the origin an empty directory")
    except OSError as error:
        yield ORIGINS(
            "error", f"the origin {directory} cannot be read: {error.strerror}", "chown it to the node's user"
        )
    else:
        yield from check_directory(directory, may_be_remote=True)


def check_registry(registry: ExternalRegistry, wanted: Wanted) -> Iterator[Finding]:
    """Check that the registry is readable, and that any cluster record in it matches `wanted`. This blocks."""
    try:
        if (record := registry.read()) is not None:
            understood(record, wanted)
    except AmberioError as error:
        yield from REGISTRY.of_error(error, "check the section registry")
    else:
        yield REGISTRY("ok", f"{registry.name} has {'this cluster' if record else 'no cluster yet'}")


def _remedy(refusal: NegativeResponse, origin: Origin) -> str:
    if refusal.reply.status == 404:
        return "create the bucket, or check its name"
    if refusal.reply.status == 503:
        return "try again when the store has less load"
    needed = "s3:ListBucket and GetObject" if origin.is_read_only else _PERMISSIONS
    return f"check the credentials, and that they allow {needed}"


def _check_conditions(subject: str, recorded: Origin, found: Origin) -> Finding:
    if found.is_read_only:
        return ORIGINS("ok", f"{subject} answers; it is read-only")
    if recorded.is_tested and (new := sorted(set(found.ignored_conditions) - set(recorded.ignored_conditions))):
        text = f"{subject} ignores {', '.join(new)}, which the test at its attachment did not find"
        remedy = "undo any change of the store or its proxy; if there was none, attach the bucket anew"
        return ORIGINS("error", text, remedy)
    if found.unsafe_conditions:
        text = f"{subject} ignores {', '.join(found.unsafe_conditions)}, so a late request could undo a newer write"
        return ORIGINS("warning", text, "use a store, or a release of it, that checks these conditions")
    ignored = ", ".join(found.ignored_conditions) or "no condition"
    return ORIGINS("ok", f"{subject} can be listed and written, and ignores {ignored}")
