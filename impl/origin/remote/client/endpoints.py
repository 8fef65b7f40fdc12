"""The URL of an origin's bucket. The hosts of AWS come from botocore's endpoint rules."""

import re
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple

from impl.base.errors import OriginUnavailable
from impl.origin.definition.origin import REGION, Location


class Variant(NamedTuple):
    """The kind of AWS's endpoints that a machine is configured to use."""

    is_fips: bool = False
    is_dual_stack: bool = False


STANDARD: Final = Variant()
_AWS_REGION: Final = "([a-z]{2,16}-){2,3}[0-9]{1,2}"


@lru_cache
def bucket_url(location: Location, variant: Variant = STANDARD) -> str:
    """Return the URL of a location's bucket. `variant` matters only if the location has no endpoint of its own.

    Raises OriginUnavailable if AWS has no such endpoint, or if the bucket cannot be an origin.
    """
    if location.refusal:
        raise OriginUnavailable(location.refusal)
    endpoint = (location.endpoint_url or _aws_endpoint(location.region, variant)).rstrip("/")
    suits_host = location.endpoint_url is None and re.fullmatch("[a-z0-9-]+", location.bucket)
    if location.addressing == "virtual" or (location.addressing == "auto" and suits_host):
        return endpoint.replace("://", f"://{location.bucket}.", 1)
    return f"{endpoint}/{location.bucket}"


def may_have_region(location: Location, region: str) -> bool:
    """Return whether a region that a response names may be used for a location.

    At AWS, the region becomes part of the host, so it must look like one of AWS's. Elsewhere it is only signed.
    """
    return bool(re.fullmatch(REGION if location.endpoint_url else _AWS_REGION, region))


@cache
def endpoint_rules() -> Any:
    """Return botocore's rules for the endpoints of S3. The first call blocks while it reads them."""
    from botocore.endpoint_provider import EndpointProvider  # lazy imports: they are slow
    from botocore.loaders import Loader

    loader = Loader()
    return EndpointProvider(loader.load_service_model("s3", "endpoint-rule-set-1"), loader.load_data("partitions"))


def _aws_endpoint(region: str, variant: Variant) -> str:
    from botocore.exceptions import BotoCoreError

    try:
        found = endpoint_rules().resolve_endpoint(
            Region=region, UseFIPS=variant.is_fips, UseDualStack=variant.is_dual_stack
        )
    except BotoCoreError as error:
        raise OriginUnavailable(f"AWS has no endpoint for the region {region}: {error}") from None
    return str(found.url)
