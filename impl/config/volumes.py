"""The section `volumes` of the configuration."""

from collections.abc import Collection
from pathlib import Path
from typing import Final

import msgspec

from impl.config.section import Section
from impl.config.tls import PeerTlsSettings

PROTOCOLS: Final = ("nbd", "iscsi", "nvme")
CHAP_SECRET_CHARACTERS_MIN: Final = 12
"""RFC 7143, section 9.2.1, asks for 96 bits."""


class ChapAccount(msgspec.Struct, frozen=True):
    """An iSCSI user. With `target_secret`, the node can prove itself to this user, too."""

    user: str
    secret: str
    target_secret: str = ""

    def __repr__(self) -> str:
        return f"ChapAccount({self.user!r})"


class VolumeSettings(msgspec.Struct, frozen=True):
    """Clients of NBD authenticate by `tls`, and those of iSCSI by `chap`, unless the protocol is among `anonymous`."""

    anonymous: tuple[str, ...] = ()
    tls: PeerTlsSettings | None = None
    chap: tuple[ChapAccount, ...] = ()
    cache_bytes: int = 128 * 1024 * 1024
    timeout_s: float = 30.0
    collect_every_s: float = 3600.0
    trace_file: Path | None = None


def read_volumes(section: Section, served: Collection[str]) -> VolumeSettings:
    """The settings that the section means, if these protocols are `served`; faults are noted in it."""
    usual = VolumeSettings()
    settings = VolumeSettings(
        anonymous=section.choices("anonymous", PROTOCOLS),
        tls=_read_tls(section.section("tls")) if section.has("tls") else None,
        chap=tuple(map(_read_account, section.sections("chap"))),
        cache_bytes=section.integer("cache_bytes", usual.cache_bytes, low=0, high=2**50),
        timeout_s=section.number("timeout_s", usual.timeout_s, above=0.0),
        collect_every_s=section.number("collect_every_s", usual.collect_every_s, above=0.0),
        trace_file=section.path("trace_file", ""),
    )
    for protocol, means, remedy in (
        ("nbd", settings.tls, "give volumes.tls, or "),
        ("iscsi", settings.chap, "give volumes.chap, or "),
        ("nvme", None, ""),
    ):
        if protocol in served and not means and protocol not in settings.anonymous:
            why = f"no client could authenticate at {protocol}_bind_addr; {remedy}add {protocol} on a trusted network"
            section.fault("anonymous", list(settings.anonymous), why)
    return settings


def _read_tls(section: Section) -> PeerTlsSettings:
    return PeerTlsSettings(*(section.path(name) or Path() for name in PeerTlsSettings.__struct_fields__))


def _read_account(section: Section) -> ChapAccount:
    account = ChapAccount(section.text("user"), section.text("secret"), section.text("target_secret", ""))
    for key, secret in (("secret", account.secret), ("target_secret", account.target_secret)):
        if 0 < len(secret) < CHAP_SECRET_CHARACTERS_MIN:
            section.fault(
                key, "(hidden)", f"it is too short; use {CHAP_SECRET_CHARACTERS_MIN} random characters or more"
            )
    if account.secret and account.secret == account.target_secret:
        section.fault("target_secret", "(hidden)", "it equals secret, which allows a reflection attack; use another")
    return account
