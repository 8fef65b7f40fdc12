"""The options of an origin, declared once for the admin API, the command line and the console. Pure.

To add a setting, add a field to `Origin` (origin.py), and a field of the same name to `OriginOptions`. The API's
schema, the options of `amberio origin attach`, `amberio origin change` and `amberio cache`, and the console's form
all follow from that. Then use the setting.
"""

import posixpath
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Annotated, Final, Literal, get_args

import msgspec
from msgspec import Meta
from msgspec.structs import asdict, replace

from impl.base.errors import InvalidArgument
from impl.base.text_limits import split_url
from impl.config.tiers import KMS, KMS_KEY_ID, ModeRule, OriginEncryption
from impl.origin.definition.origin import REGION, Location, Origin, OriginMode

RATE_MIN: Final = 64 * 1024
RULES_BYTES_MAX: Final = 8192
_URL: Final = re.compile(r"s3://([A-Za-z0-9][\w.-]{1,254})(?:/([^\x00-\x1f]{0,512}))?", re.ASCII)
_ENDPOINT: Final = re.compile(
    r"https?://([\w-]{1,63}(\.[\w-]{1,63})*|\[[0-9a-fA-F:]+\])(:[0-9]{1,5})?(/[\w.-]+)*/?", re.ASCII
)


@dataclass(frozen=True)
class Option:
    """The presentation of one setting of an origin on the command line and in the console.

    Attributes:
        flag: The command-line option. For a boolean, it has the form `--yes/--no`.
        label: The name of the control in the console.
        help: One sentence for `--help`.
        kind: How a value is written: a duration as `5m`, a rate as `10M` for each second, a rule as `logs/=none`.
            A token is read from a file, and its value is its SHA-256. The console does not offer tokens.
        choices: The values of a choice, or "true" and "false" for a boolean, each with its text in the console.
        applies: The modes in which the setting has an effect. The console hides it in the others.
    """

    flag: str
    label: str
    help: str
    kind: Literal["text", "url", "choice", "boolean", "duration", "rate", "rules", "token"] = "text"
    choices: Mapping[str, str] = field(default_factory=dict, hash=False)
    applies: Literal["always", "shared", "exclusive"] = "always"


_Token = Annotated[str, Meta(pattern=r"^[!-~]+\Z", max_length=8192)]
_Rate = Annotated[int, Meta(ge=0, le=2**50)]
_Timeout = Annotated[float, Meta(gt=0, le=300)]
_MODES: Final = {
    "shared": "Shared: others may write there too",
    "write_through": "Write-through: only this cluster writes",
    "write_back": "Write-back: only this cluster writes",
    "none": "On demand: only this cluster writes",
}
_ENCRYPTIONS: Final = {
    "none": "The bucket's default",
    "AES256": "SSE-S3",
    "aws:kms": "SSE-KMS",
    "aws:kms:dsse": "DSSE-KMS",
}
_STYLES: Final = {"auto": "Automatic", "path": "Bucket in the path", "virtual": "Bucket in the host name"}


class OriginOptions(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings of a bucket's origin. Those that are left out keep their values, or get their defaults.

    `url` is `s3://BUCKET[/PREFIX]`, or `file:///DIRECTORY` in an exclusive mode. Give an access key, or `credentials`.
    """

    bucket: str
    url: str | None = None
    credentials: Literal["environment", "anonymous"] | None = None
    access_key_id: _Token | None = None
    secret_access_key: Annotated[str, Meta(min_length=1, max_length=1024)] | None = None
    session_token: _Token | None = None

    endpoint_url: Annotated[
        str | None,
        Option("--origin-endpoint", "Endpoint", "Reach the origin at this S3 endpoint instead of AWS.", "url"),
    ] = None
    region: Annotated[
        Annotated[str, Meta(pattern=rf"^{REGION}\Z")] | None,
        Option("--region", "Region", "Sign requests for this region, unless the origin names its own."),
    ] = None
    addressing: Annotated[
        Literal["auto", "path", "virtual"] | None,
        Option(
            "--addressing",
            "Addressing",
            "Address the origin's bucket in this style: auto, path or virtual.",
            "choice",
            _STYLES,
        ),
    ] = None
    sse: Annotated[
        OriginEncryption | None,
        Option(
            "--sse",
            "Encryption there",
            "Ask the origin for this encryption: AES256, aws:kms, aws:kms:dsse or none.",
            "choice",
            _ENCRYPTIONS,
        ),
    ] = None
    sse_kms_key_id: Annotated[
        Annotated[str, Meta(pattern=rf"^{KMS_KEY_ID}\Z")] | None,
        Option("--sse-kms-key-id", "KMS key there", "Have the origin encrypt with this KMS key; '' is its default."),
    ] = None
    requester_pays: Annotated[
        bool | None,
        Option(
            "--requester-pays/--owner-pays",
            "Charges",
            "Accept the charges of a Requester Pays bucket.",
            "boolean",
            {"false": "The bucket's owner pays", "true": "The requester pays"},
        ),
    ] = None
    mode: Annotated[
        OriginMode | None,
        Option(
            "--mode",
            "Mode",
            "Use the origin in this mode. The default, shared, allows other writers. If this cluster is the only "
            "writer, choose write_through, write_back, or none to upload on demand.",
            "choice",
            _MODES,
        ),
    ] = None
    rules: Annotated[
        tuple[ModeRule, ...] | None,
        Option(
            "--rule",
            "Rules by prefix",
            "Use another exclusive mode for the keys with a prefix; '' removes all rules.",
            "rules",
            applies="exclusive",
        ),
    ] = None
    accepts_ignored_conditions: Annotated[
        bool | None,
        Option(
            "--allow-unsafe/--refuse-unsafe",
            "If it ignores conditions",
            "Allow an exclusive mode at an origin that ignores conditions.",
            "boolean",
            {"false": "Refuse it", "true": "Risk losing a newer object"},
            "exclusive",
        ),
    ] = None
    is_read_only: Annotated[
        bool | None,
        Option(
            "--read-only/--read-write",
            "Writes",
            "Refuse or allow writes to the bucket.",
            "boolean",
            {"false": "Allowed", "true": "Refused"},
        ),
    ] = None
    accepts_other_site: Annotated[
        bool | None,
        Option(
            "--allow-owned/--refuse-owned",
            "If another site owns it",
            "With --read-only, allow an origin that another site owns.",
            "boolean",
            {"false": "Refuse it", "true": "Read its objects as they are stored"},
        ),
    ] = None
    ttl_s: Annotated[
        Annotated[float, Meta(ge=0, le=10**10)] | None,
        Option(
            "--ttl",
            "TTL",
            "See the changes of other writers within this time. Default: 60s.",
            "duration",
        ),
    ] = None
    serves_stale: Annotated[
        bool | None,
        Option(
            "--serve-stale/--no-serve-stale",
            "Expired objects in an outage",
            "Serve expired objects and lists while the origin is unreachable.",
            "boolean",
            {"false": "Refused", "true": "Served"},
            "shared",
        ),
    ] = None
    event_queue_url: Annotated[
        Annotated[str, Meta(max_length=512)] | None,
        Option(
            "--event-queue",
            "Event queue",
            "Receive the origin's event notifications from this SQS queue; '' stops that.",
            "url",
            applies="shared",
        ),
    ] = None
    event_token_sha256: Annotated[
        Annotated[str, Meta(pattern=r"^([0-9a-f]{64})?\Z")] | None,
        Option(
            "--event-token-file",
            "Event token",
            "Accept event notifications at /_events/BUCKET with the bearer token in this file; '' stops that.",
            "token",
            applies="shared",
        ),
    ] = None
    lag_s_max: Annotated[
        Annotated[float, Meta(ge=0, le=10**10)] | None,
        Option(
            "--max-lag",
            "Maximum lag",
            "With write_back, refuse writes while one has waited longer for the origin. Default: 0, unlimited.",
            "duration",
            applies="exclusive",
        ),
    ] = None
    download_bytes_per_s: Annotated[
        _Rate | None,
        Option(
            "--download-limit",
            "Download limit",
            "Let each node download this many bytes per second; 0 is unlimited.",
            "rate",
        ),
    ] = None
    upload_bytes_per_s: Annotated[
        _Rate | None,
        Option(
            "--upload-limit", "Upload limit", "Let each node upload this many bytes per second; 0 is unlimited.", "rate"
        ),
    ] = None
    connect_timeout_s: Annotated[
        _Timeout | None,
        Option(
            "--connect-timeout",
            "Connect timeout",
            "Wait this long for a connection to the origin. Default: 5s.",
            "duration",
        ),
    ] = None
    read_timeout_s: Annotated[
        _Timeout | None,
        Option(
            "--read-timeout",
            "Read timeout",
            "Wait this long for the origin to answer a read. Default: 30s.",
            "duration",
        ),
    ] = None


OPTIONS: Final[Mapping[str, Option]] = {
    name: marker
    for name, annotation in OriginOptions.__annotations__.items()
    for marker in get_args(annotation)
    if isinstance(marker, Option)
}
"""The options by the names of their fields. The URL and the credentials are not among them."""


def default_of(name: str) -> object:
    """Return the value that a new origin has for the option with this name."""
    return getattr(Location() if name in Location.__struct_fields__ else Origin("", Location()), name)


def edited(origin: Origin, options: OriginOptions) -> Origin:
    """Return a copy of an origin's record with all options applied that are not None, except the credentials.

    Raises InvalidArgument if a value, or the resulting combination of settings, is invalid.
    """
    given = {name: value for name, value in asdict(options).items() if name in OPTIONS and value is not None}
    for name, value in given.items():
        if OPTIONS[name].kind == "rate" and 0 < value < RATE_MIN:
            raise InvalidArgument(f"{name} is {value}; use at least {RATE_MIN}, or 0 for no limit")
    if options.endpoint_url is not None:
        given["endpoint_url"] = _checked_endpoint(options.endpoint_url)
    location = replace(
        origin.location, **{name: given.pop(name) for name in Location.__struct_fields__ if name in given}
    )
    if options.url is not None:
        location = with_url(location, options.url)
    if location.directory:
        location = Location(directory=location.directory)
    if location.refusal:
        raise InvalidArgument(location.refusal)
    return _checked(replace(origin, location=location, **given))


def with_url(location: Location, url: str) -> Location:
    """Return a copy of a location that points to `s3://BUCKET[/PREFIX]` or `file:///DIRECTORY`.

    An S3 URL keeps the location's other settings, such as its endpoint. Raises InvalidArgument for any other URL.
    """
    if re.fullmatch(r"file:///[^\x00-\x1f]{1,1024}", url):
        return Location(directory=posixpath.normpath("/" + url.removeprefix("file:").lstrip("/")))
    found = _URL.fullmatch(url)
    prefix = ((found and found[2]) or "").removesuffix("/")
    if found is None or (prefix and not {"", ".", ".."}.isdisjoint(prefix.split("/"))):
        raise InvalidArgument(f"url is {url[:200]!r}; use s3://BUCKET or s3://BUCKET/PREFIX, or file:///DIRECTORY")
    return replace(location, bucket=found[1], prefix=prefix and f"{prefix}/", directory="")


def _is_http_url(url: str) -> bool:
    with suppress(ValueError):  # the port or the IPv6 address is invalid
        return bool(_ENDPOINT.fullmatch(url)) and split_url(url).port != 0
    return False


def _checked_endpoint(url: str) -> str | None:
    if url and not _is_http_url(url):
        raise InvalidArgument('endpoint_url is not valid; use a URL such as https://host:9000, or "" for AWS')
    return url.rstrip("/") or None


def _checked(origin: Origin) -> Origin:
    if origin.is_shared and (origin.rules or origin.location.directory):
        subject = "rules need" if origin.rules else "a directory needs"
        raise InvalidArgument(f"mode is shared, but {subject} an exclusive mode; use write_through or write_back")
    if not origin.is_shared and (origin.event_queue_url or origin.event_token_sha256):
        raise InvalidArgument(f"mode is {origin.mode}, but events report the changes of other writers; use shared")
    if (queue := origin.event_queue_url) and not _is_http_url(queue):
        raise InvalidArgument(f"event_queue_url is {queue[:200]!r}; use https://sqs.REGION.amazonaws.com/ACCOUNT/NAME")
    if origin.location.directory and (origin.upload_bytes_per_s or origin.download_bytes_per_s):
        raise InvalidArgument("the bandwidth to a directory cannot be limited; set both limits to 0")
    if origin.location.sse_kms_key_id and not origin.location.sse.startswith(KMS):
        raise InvalidArgument(f"sse is {origin.location.sse}, but a KMS key needs aws:kms; use that, or an empty key")
    if len({rule.prefix for rule in origin.rules}) < len(origin.rules):
        raise InvalidArgument("two rules have the same prefix; give each prefix one mode")
    if len(msgspec.json.encode(origin.rules)) > RULES_BYTES_MAX:
        raise InvalidArgument(f"the rules have more than {RULES_BYTES_MAX} bytes; use fewer, with common prefixes")
    return origin
