"""The section `encryption` of the configuration."""

import re
from pathlib import Path
from typing import Final

import msgspec

from impl.config.section import Section

DEFAULT_KEY: Final = "default"
"""The name of the key that is used unless a client names another."""
KEY_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,127}")
SECRET_CHARACTERS_MIN: Final = 8
"""As for the cluster's secret, since a former one must be listed as a key for as long as it is needed."""


class KeySettings(msgspec.Struct, frozen=True):
    """One version of a master key."""

    name: str
    secret: str

    def __repr__(self) -> str:
        return f"KeySettings({self.name!r})"


class VaultSettings(msgspec.Struct, frozen=True):
    """A Transit engine. `token_file` is read for each request, so that Vault Agent can replace the token in it."""

    address: str
    token: str = ""
    token_file: Path | None = None
    mount: str = "transit"
    namespace: str = ""
    ca_file: Path | None = None
    timeout_s: float = 5.0

    def __repr__(self) -> str:
        return f"VaultSettings({self.address!r})"


class EncryptionSettings(msgspec.Struct, frozen=True):
    """Of the `keys` with the same name, the first seals, and all of them open. Other names are looked up in `vault`.

    `rotation_grace_s` is the longest that a write may take from sealing a secret until it is chosen.
    """

    keys: tuple[KeySettings, ...] = ()
    vault: VaultSettings | None = None
    rotation_grace_s: float = 60.0


def read_encryption(section: Section) -> EncryptionSettings:
    """The settings that the section means; faults are noted in it."""
    return EncryptionSettings(
        tuple(_read_key(key) for key in section.sections("keys")),
        _read_vault(section.section("vault")) if section.has("vault") else None,
        section.number("rotation_grace_s", EncryptionSettings().rotation_grace_s, above=0.0),
    )


def _read_vault(section: Section) -> VaultSettings:
    usual = VaultSettings("")
    settings = VaultSettings(
        address=section.text("address").rstrip("/"),
        token=section.text("token", ""),
        token_file=section.path("token_file", ""),
        mount=section.text("mount", usual.mount).strip("/"),
        namespace=section.text("namespace", ""),
        ca_file=section.path("ca_file", ""),
        timeout_s=section.number("timeout_s", usual.timeout_s, above=0.0),
    )
    if settings.address and not settings.address.startswith(("http://", "https://")):
        section.fault("address", settings.address, "use a URL, such as https://vault.example.org:8200")
    if bool(settings.token) == bool(settings.token_file):
        section.fault("token", "(hidden)" if settings.token else "missing", "give either token or token_file")
    return settings


def _read_key(section: Section) -> KeySettings:
    name, secret = section.text("name", DEFAULT_KEY), section.text("secret")
    if not KEY_NAME.fullmatch(name):
        section.fault("name", name, "use 1 to 128 letters, digits, '-' or '_'")
    if 0 < len(secret) < SECRET_CHARACTERS_MIN:
        section.fault("secret", "(hidden)", "it is too short; use the output of `openssl rand -base64 32`")
    return KeySettings(name, secret)
