"""docs/reference/iam-actions.md: every action of IAM and STS that boto3 has, and whether it is answered or refused."""

import textwrap
from collections.abc import Iterable
from typing import Final

import botocore.session

from impl.access.iam.account import BUILT_IN
from impl.api.iam.api import SERVICES

_BEGIN: Final = """\
# IAM and STS actions

<!-- written by `make reference` -->

Every action that boto3 knows is here. Refused ones get `InvalidAction`: there are no passwords, MFA devices, SAML
providers, certificates, instance profiles, service-linked roles or organisations, and no record of when a key was last
used. A parameter that is not supported gets `ValidationError`. [Users, roles and
tenants](../operate/iam.md) has the differences
from AWS."""


def document() -> str:
    """The page."""
    parts = [_BEGIN]
    for service in ("iam", "sts"):
        known = set(botocore.session.get_session().get_service_model(service).operation_names)
        parts += _section(f"{service.upper()}: answered", known & SERVICES.keys())
        parts += _section(f"{service.upper()}: refused", known - SERVICES.keys())
    parts += _section("Our own", (name for name, service in SERVICES.items() if service == "admin"))
    parts += _section("Built-in policies", BUILT_IN)
    return "\n\n".join(parts) + "\n"


def _section(title: str, names: Iterable[str]) -> list[str]:
    return [f"## {title}", textwrap.fill(", ".join(f"`{name}`" for name in sorted(names)), 120)]
