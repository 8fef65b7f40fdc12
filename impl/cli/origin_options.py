"""The options that describe an origin, for `amberio origin` and `amberio cache`, and where its key is found."""

import hashlib
import inspect
import os
import re
import sys
from collections.abc import Callable, Mapping
from functools import partial, wraps
from pathlib import Path
from typing import Annotated, Any, Final, get_args

import botocore.session
import typer
from botocore.configprovider import ConfiguredEndpointProvider

from impl.base.text import BadText, read_stream, read_text
from impl.base.units import duration, size
from impl.cli.declarations import parse_duration, parse_size
from impl.cli.http import CommandError
from impl.cli.program import warn
from impl.config.tiers import Mode
from impl.origin.definition.options import OPTIONS, Option
from impl.origin.definition.origin import AccessKey, Origin

SOURCES: Final = "nodes, anonymous, env, profile:NAME, file:PATH, or - for standard input"
_ASSIGNMENT: Final = re.compile(
    r"""(?:^|[{,])\s*(?:export )?"?(?:aws_)?(access_?key_?id|secret_?access_?key|session_?token)"?[ \t]*[=:][ \t]*"""
    r"""(?:"([^"\n]*)"|'([^'\n]*)'|(?!null\b)(\S*))""",
    re.IGNORECASE | re.MULTILINE,
)
"""A pattern for one part of an access key in shell variables, an AWS credentials file, or the AWS CLI's JSON."""


Url = Annotated[
    str, typer.Argument(metavar="s3://BUCKET[/PREFIX]", help="The origin. In an exclusive mode, it may be file:///DIR.")
]
Fields = dict[str, Any]
"""Values of `OriginOptions` by name. An option that was not given is None."""
Command = Callable[..., None]


def with_options(function: Command) -> Command:
    """Decorate a command so that it accepts all options of an origin, such as --ttl and --mode.

    The function receives their values in its parameter `fields`, by name. If the function has a parameter with the name
    of an option, that parameter replaces the option.
    """
    own = inspect.signature(function).parameters
    added = {name: option for name, option in OPTIONS.items() if name not in own}

    @wraps(function)
    def run(**given: Any) -> None:
        fields = {name: _value_of(option, given.pop(name)) for name, option in added.items()}
        function(fields=fields, **given)

    parameters = []
    for name, parameter in own.items():
        parameters += [_parameter(*each) for each in added.items()] if name == "fields" else [parameter]
    vars(run)["__signature__"] = inspect.Signature(parameters)
    run.__annotations__ = {each.name: each.annotation for each in parameters}
    return run


def _parameter(name: str, option: Option) -> inspect.Parameter:
    def choose(text: str) -> str:
        if text not in option.choices:
            raise typer.BadParameter(f"{text!r} is not one of {', '.join(option.choices)}")
        return text

    declare = partial(typer.Option, option.flag, help=option.help)
    annotations = {
        "text": Annotated[str | None, declare(metavar="NAME")],
        "url": Annotated[str | None, declare(metavar="URL")],
        "choice": Annotated[str | None, declare(metavar="NAME", parser=choose)],
        "boolean": Annotated[bool | None, declare()],
        "duration": Annotated[float | None, declare(metavar="DURATION", parser=parse_seconds)],
        "rate": Annotated[int | None, declare(metavar="SIZE", parser=parse_size)],
        "rules": Annotated[list[str] | None, declare(metavar="PREFIX=MODE")],
        "token": Annotated[str | None, declare(metavar="FILE", parser=_digest_of_token)],
    }
    return inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=annotations[option.kind])


def _value_of(option: Option, given: Any) -> object:
    if option.kind != "rules":
        return given
    return [_parse_rule(text) for text in given if text] if given else None


def _parse_rule(text: str) -> dict[str, str]:
    prefix, _, mode = text.rpartition("=")
    if not prefix or mode not in get_args(Mode):
        raise CommandError(f"--rule is {text!r}; use a prefix and one of {', '.join(get_args(Mode))}, as tmp/=none")
    return {"prefix": prefix, "mode": mode}


def _digest_of_token(path: str) -> str:
    """Return the SHA-256 of the token in a file, or "" for "". Errors do not quote `path`, as it may be the token."""
    if not path:
        return ""
    try:
        token = read_text(Path(path).expanduser(), "the file of the token").strip()
    except BadText as error:
        raise typer.BadParameter(str(error)) from None
    except OSError as error:
        raise typer.BadParameter(f"{error.strerror}; name a file that holds the token") from None
    if not re.fullmatch(r"[!-~]{32,1024}", token):
        raise typer.BadParameter("the token must be one word of 32 to 1,024 characters; use `openssl rand -hex 32`")
    return hashlib.sha256(token.encode()).hexdigest()


def parse_seconds(text: str) -> float:
    """Return the seconds in a plain number, or in a duration such as `5m`."""
    return float(text) if re.fullmatch(r"[0-9]{1,12}(\.[0-9]+)?", text) else parse_duration(text)


def place_of(origin: Origin) -> str:
    """Return an origin's location for display, such as "s3://photos at AWS us-east-1"."""
    if origin.location.directory:
        return origin.location.url
    return f"{origin.location.url} at {origin.location.endpoint_url or f'AWS {origin.location.region}'}"


def settings_of(origin: Origin) -> str:
    """Return an origin's mode and notable settings for display, such as "shared, read-only, TTL 5m"."""
    applies = {
        origin.mode: True,
        **{f"{rule.prefix}={rule.mode}": True for rule in origin.rules},
        "unsafe: the origin ignores conditions": bool(origin.unsafe_conditions),
        "conditions not tested": not origin.is_tested and not origin.location.directory,
        f"encrypted there with {origin.location.sse}": origin.location.sse != "none",
        "requester pays": origin.location.requester_pays,
        "read-only": origin.is_read_only,
        f"TTL {duration(origin.ttl_s)}": origin.scope == "bucket",
        "stale reads in outages": origin.is_shared and origin.serves_stale,
        f"events from {origin.event_queue_url}": bool(origin.event_queue_url),
        "events by webhook": bool(origin.event_token_sha256),
        f"lag up to {duration(origin.lag_s_max)}": not origin.is_shared and origin.lag_s_max > 0,
        f"{size(origin.download_bytes_per_s)}/s down": origin.download_bytes_per_s > 0,
        f"{size(origin.upload_bytes_per_s)}/s up": origin.upload_bytes_per_s > 0,
    }
    return ", ".join(text for text, is_true in applies.items() if is_true)


def warn_of_ignored_conditions(origin: Origin) -> None:
    """Print a warning if a shared origin ignores some conditional requests, which clients then cannot use."""
    if origin.is_shared and origin.ignored_conditions:
        warn(f"note: the origin does not check {', '.join(origin.ignored_conditions)}; such requests get 501")


def configured_endpoint(aws: botocore.session.Session, environment: Mapping[str, str]) -> str | None:
    """Return the S3 endpoint that the AWS CLI would take from `environment` or the profile, or None."""
    found: str | None = ConfiguredEndpointProvider(
        aws.full_config, aws.get_scoped_config(), "s3", environment
    ).provide()
    return found


def credential_fields(source: str, cluster_key_id: str) -> dict[str, str | None]:
    """Read an origin's credentials, and return them as fields of `OriginOptions`.

    Args:
        source: The value of --credentials, in one of the forms in `SOURCES`.
        cluster_key_id: The key with which the command calls the cluster. The source "env" must have another key.

    Raises:
        CommandError: The source is unknown or has no usable key. The message never quotes a secret.
    """
    match source.split(":", 1):
        case ["nodes"]:
            return {"credentials": "environment"}
        case ["anonymous"]:
            return {"credentials": "anonymous"}
        case ["env"]:
            key = _key_in_environment(cluster_key_id)
        case ["profile", name] if name:
            key = _key_of_profile(name)
        case ["file", path]:
            key = _key_in(read_text(Path(path).expanduser()), path)
        case ["-"]:
            key = _key_in(read_stream(sys.stdin.buffer, "standard input"), "standard input")
        case _:
            raise CommandError(f"--credentials says where the key is, and is not the key; use {SOURCES}")
    if key.session_token:
        warn("this key is temporary, and the cluster cannot renew it; prefer --credentials nodes")
    return {"access_key_id": key.access_key_id, "secret_access_key": key.secret, "session_token": key.session_token}


def _key_in_environment(cluster_key_id: str) -> AccessKey:
    key_id, secret = os.environ.get("AWS_ACCESS_KEY_ID"), os.environ.get("AWS_SECRET_ACCESS_KEY")
    if not key_id or not secret:
        raise CommandError("--credentials env needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; export them")
    if key_id == cluster_key_id:
        raise CommandError(
            f"AWS_ACCESS_KEY_ID is {key_id}, which this command uses for the cluster; "
            "give --profile for the cluster, or --credentials profile:NAME for the origin"
        )
    return AccessKey(key_id, secret, os.environ.get("AWS_SESSION_TOKEN") or None)


def _key_of_profile(name: str) -> AccessKey:
    if (found := botocore.session.Session(profile=name).get_credentials()) is None:
        raise CommandError(f"the profile {name} has no access key; run aws configure --profile {name}")
    frozen = found.get_frozen_credentials()
    return AccessKey(frozen.access_key, frozen.secret_key, frozen.token)


def _key_in(text: str, where: str) -> AccessKey:
    found = _ASSIGNMENT.findall(text)
    values = {name.lower().replace("_", ""): "".join(forms) for name, *forms in found}
    if len(values) < len(found) or not values.get("accesskeyid") or not values.get("secretaccesskey"):
        raise CommandError(
            f"{where} must hold one access key: the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=..., "
            "or the output of aws configure export-credentials"
        )
    return AccessKey(values["accesskeyid"], values["secretaccesskey"], values.get("sessiontoken") or None)
