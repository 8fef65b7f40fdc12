"""The section `s3.rules`: how often the rules of buckets are carried out, and the targets that they may name.

Clients choose a target by its name. Only the operator gives addresses, so no client can make a node call any other.
"""

import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from impl.config.section import Section

_NAME: Final = re.compile(r"[A-Za-z0-9_.-]{1,64}")
_URL: Final = re.compile(r"https?://[\w.:\[\]-]+(/[!-~]*)?", re.ASCII)


@dataclass(frozen=True)
class Target:
    """A webhook or a file that gets notifications, or an S3 store that gets replicas."""

    name: str
    kind: str
    accounts: tuple[str, ...]
    url: str = field(default="", repr=False)
    path: Path | None = None
    ca_file: Path | None = None
    token: str = field(default="", repr=False)
    region: str = "us-east-1"
    access_key_id: str = ""
    secret_access_key: str = field(default="", repr=False)

    def serves(self, account: str, replicas: bool) -> bool:
        """May a bucket of this account send it replicas, or else notifications?"""
        return replicas == (self.kind == "s3") and not {account, "*"}.isdisjoint(self.accounts)


class RuleSettings(msgspec.Struct, frozen=True):
    """`docs/reference/configuration.md` explains each field. All nodes must have the same."""

    lifecycle_every_s: float = 3600.0
    lifecycle_day_s: float = 86_400.0
    access_logs_every_s: float = 60.0
    deliver_every_s: float = 1.0
    backlog_max: int = 100_000
    targets: tuple[Target, ...] = ()

    @property
    def lifecycle_day_ms(self) -> int:
        """The length of a day for lifecycle rules and restores. Locks always count real days."""
        return round(self.lifecycle_day_s * 1000)


def read_rules(section: Section) -> RuleSettings:
    """Read the section; faults are recorded in it."""
    usual = RuleSettings()
    targets = tuple(map(_target, section.sections("targets")))
    if len(set(names := [target.name for target in targets])) < len(names):
        section.fault("targets", ", ".join(names), "give each a name of its own")
    return RuleSettings(
        lifecycle_every_s=section.number("lifecycle_every_s", usual.lifecycle_every_s, above=0.0),
        lifecycle_day_s=section.number("lifecycle_day_s", usual.lifecycle_day_s, above=0.001),
        access_logs_every_s=section.number("access_logs_every_s", usual.access_logs_every_s, above=0.0),
        deliver_every_s=section.number("deliver_every_s", usual.deliver_every_s, above=0.0),
        backlog_max=section.integer("backlog_max", usual.backlog_max, low=1, high=2**20),
        targets=targets,
    )


def _target(section: Section) -> Target:
    kind = section.choice("kind", ("webhook", "file", "s3"), "webhook")
    key_default = None if kind == "s3" else ""
    target = Target(
        name=section.text("name"),
        kind=kind,
        accounts=section.texts("accounts"),
        url=section.text("url", ""),
        path=section.path("path", None if kind == "file" else ""),
        ca_file=section.path("ca_file", ""),
        token=section.text("token", ""),
        region=section.text("region", Target.region),
        access_key_id=section.text("access_key_id", key_default),
        secret_access_key=section.text("secret_access_key", key_default),
    )
    if target.name and not _NAME.fullmatch(target.name):
        section.fault("name", target.name, "use up to 64 letters, digits, '.', '-' or '_'")
    if not target.accounts:
        section.fault("accounts", "missing", 'name the accounts whose buckets may use this target, or give ["*"]')
    if kind != "file" and not _URL.fullmatch(target.url):
        section.fault("url", "missing or not valid", "use a URL without a password, such as https://example.org")
    if not section.boolean("allow_http", False) and target.url.startswith("http://"):
        section.fault("url", "without TLS", "this sends data in the clear; use https://, or set allow_http: true")
    return target
