"""The section `encryption` of the configuration."""

import re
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


class EncryptionSettings(msgspec.Struct, frozen=True):
    """Of the `keys` with the same name, the first seals, and all of them open."""

    keys: tuple[KeySettings, ...] = ()


def read_encryption(section: Section) -> EncryptionSettings:
    """The settings that the section means; faults are noted in it."""
    return EncryptionSettings(tuple(_read_key(key) for key in section.sections("keys")))


def _read_key(section: Section) -> KeySettings:
    name, secret = section.text("name", DEFAULT_KEY), section.text("secret")
    if not KEY_NAME.fullmatch(name):
        section.fault("name", name, "use 1 to 128 letters, digits, '-' or '_'")
    if 0 < len(secret) < SECRET_CHARACTERS_MIN:
        section.fault("secret", "(hidden)", "it is too short; use the output of `openssl rand -base64 32`")
    return KeySettings(name, secret)
