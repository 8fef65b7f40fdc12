"""The generator of docs/reference/iam-actions.md, which says which of boto3's IAM and STS actions are supported."""

import textwrap
from collections.abc import Iterable
from typing import Final

import botocore.session

from impl.access.iam.account import BUILT_IN
from impl.api.iam.api import SERVICES

_BEGIN: Final = """\
# IAM and STS actions

<!-- written by `make reference` -->

This page lists every action of AWS's IAM and STS APIs that boto3 knows, and says whether Amberio supports it.
[Users, roles and tenants](../operate/security.md#users-and-roles) explains how to use these APIs, and how they differ
from AWS.

An unsupported action returns `InvalidAction`, and an unsupported parameter returns `ValidationError`. Amberio has no
passwords, MFA devices, SAML providers, certificates, instance profiles, service-linked roles or organisations. It does
not record when a key was last used."""


def document() -> str:
    """Return the Markdown page that lists the supported and refused IAM and STS actions, and the built-in policies."""
    parts = [_BEGIN]
    for service in ("iam", "sts"):
        known = set(botocore.session.get_session().get_service_model(service).operation_names)
        parts += _section(f"{service.upper()}: supported", known & SERVICES.keys())
        parts += _section(f"{service.upper()}: not supported", known - SERVICES.keys())
    parts += _section("Amberio's own actions", (name for name, service in SERVICES.items() if service == "admin"))
    parts += _section("Built-in policies", BUILT_IN)
    return "\n\n".join(parts) + "\n"


def _section(title: str, names: Iterable[str]) -> list[str]:
    return [f"## {title}", textwrap.fill(", ".join(f"`{name}`" for name in sorted(names)), 120)]
