"""Parses the sections `archive` and `init_scan` of the configuration into the record of the default origin."""

import os
from collections.abc import Callable
from zlib import crc32

from impl.base.errors import ConfigError
from impl.config.settings import Settings
from impl.config.tiers import DEFAULT_START, S3ArchiveSettings, mode_by_rules
from impl.origin.definition.origin import AccessKey, Location, Origin


def default_origin(settings: Settings) -> Origin | None:
    """Return the origin that the configuration defines for all buckets, or None if it defines none.

    The origin is not tested yet, because a node must be able to start while its origin is unreachable
    (exclusive/shipping/stores/examination.py). The id leaves out the endpoint, which may differ between nodes. A
    recovered site has no choice of origin, and so needs no consent for an unsafe one.
    """
    section, s3 = settings.archive, settings.archive.s3 or S3ArchiveSettings()
    if section.kind == "none":
        return None
    if section.directory is not None:
        location = Location(prefix=section.key_prefix, directory=os.path.normpath(section.directory.absolute()))
    else:
        endpoint = s3.endpoint_url or os.environ.get("AWS_ENDPOINT_URL_S3") or os.environ.get("AWS_ENDPOINT_URL")
        if endpoint and "@" in endpoint:  # logs and admin responses show the endpoint
            raise ConfigError("AWS_ENDPOINT_URL or AWS_ENDPOINT_URL_S3 has a user or password in it; remove that")
        location = Location(
            s3.bucket,
            section.key_prefix,
            endpoint.rstrip("/") if endpoint else None,
            s3.region,
            s3.addressing,
            sse=s3.sse,
            sse_kms_key_id=s3.sse_kms_key_id,
            requester_pays=s3.requester_pays,
        )
    place = f"{location.directory or location.bucket} {location.prefix}"
    return Origin(
        id=f"{DEFAULT_START}{crc32(place.encode()):08x}",
        location=location,
        credentials="configuration" if s3.access_key_id else "environment",
        scope="all",
        mode=section.mode,
        rules=section.rules,
        lookups="all" if settings.init_scan.enabled else "own" if settings.site.epoch else "none",
        connect_timeout_s=s3.connect_s,
        read_timeout_s=s3.read_s,
        lag_s_max=section.lag_s_max,
        is_tested=False,
        accepts_ignored_conditions=section.allow_unsafe or settings.site.epoch > 0,
    )


def configured_key(settings: Settings) -> AccessKey | None:
    """Return the default origin's access key from the section `archive.s3`, or None if the section has none.

    The key is kept apart because an `Origin` record never contains a secret.
    """
    s3 = settings.archive.s3
    if s3 is None or not s3.access_key_id or not s3.secret_access_key:
        return None
    return AccessKey(s3.access_key_id, s3.secret_access_key, s3.session_token)


def default_origin_ids(settings: Settings) -> Callable[[str], str]:
    """Return a function that gives the default origin's id for a path which depends on it, and "" for other paths.

    A path depends on the origin if it is looked up there, or is shipped there by its mode or with the log.
    """
    origin, log = default_origin(settings), settings.external_log

    def id_for(path: str) -> str:
        if origin is None:
            return ""
        is_shipped = mode_by_rules(origin.rules, path, settings.archive.mode) != "none" or (
            log is not None and log.decides(path)
        )
        return origin.id if is_shipped or origin.lookups != "none" else ""

    return id_for
