"""Finds and removes the secrets in a parsed configuration.

Secrets are recognised by the names of their keys, so a new section needs no change here.
"""

import re
from collections.abc import Iterator
from typing import Final

VARIABLE: Final = re.compile(r"\$\{([A-Za-z_][A-Za-z0-9_]*)\}")
"""The pattern of `${NAME}`, a reference to an environment variable of the node that reads the configuration."""
SECRET_CHARS_MIN: Final = 15
"""The minimum length of the cluster secret and of master keys.

Anyone who has data that such a secret has sealed can test guesses offline. The number is the minimum length of a
password in NIST SP 800-63B-4, section 3.1.1.2.
"""
_SECRET: Final = re.compile(r"(?:.*_)?(?:secret|password|token|credentials|access_key_id|secret_access_key)")
_LOGIN: Final = re.compile(r"(?<=://)\S*@")
_PASSWORD: Final = re.compile(r"://[^\s:/]*:(\S+)@")
_URL: Final = re.compile(r"""\b([a-z]+://)(?:[^\s"/]*@)?([^\s"'/?\\]*)[^\s"\\]*""")


def written_secrets(tree: object, key: str = "") -> Iterator[tuple[str, str]]:
    """Yield the dotted key and value of each literal secret in a configuration, skipping `${NAME}` and key ids.

    The password in a URL counts as a secret, whatever its key.
    """
    for name, value, is_secret in _texts(tree, key, False):
        if not is_secret and (password := _PASSWORD.search(value)):
            value, is_secret = password[1], True
        if is_secret and value and not name.endswith("access_key_id") and not VARIABLE.fullmatch(value):
            yield name, value


def without_secrets(tree: object, key: str = "", is_secret: bool = False) -> object:
    """Return a copy of a configuration in which each literal secret is replaced by a variable named after its key.

    For example, the value of `archive.s3.credentials.secret_access_key` becomes
    `${AMBERIO_ARCHIVE_S3_CREDENTIALS_SECRET_ACCESS_KEY}`. Existing variables are kept. Loading the result fails, with
    the variables' names, unless they are set in the environment.
    """
    if isinstance(tree, dict):
        return {
            name: without_secrets(part, _below(key, name), is_secret or names_a_secret(name))
            for name, part in tree.items()
        }
    if isinstance(tree, list):
        return [without_secrets(part, f"{key}[{at}]", is_secret) for at, part in enumerate(tree)]
    if is_secret and tree not in (None, "") and not VARIABLE.fullmatch(str(tree)):
        return "${AMBERIO_" + re.sub(r"[^A-Z0-9]+", "_", key.upper()).strip("_") + "}"
    return tree


def _texts(tree: object, key: str, is_secret: bool) -> Iterator[tuple[str, str, bool]]:
    if isinstance(tree, dict):
        for name, part in tree.items():
            yield from _texts(part, _below(key, name), is_secret or names_a_secret(name))
    elif isinstance(tree, list):
        for at, part in enumerate(tree):
            yield from _texts(part, f"{key}[{at}]", is_secret)
    elif tree is not None:
        yield key, str(tree), is_secret


def _below(key: str, name: object) -> str:
    return f"{key}.{name}" if key else str(name)


def names_a_secret(name: object) -> bool:
    """Return whether the name of a configuration key, such as `password` or `cluster_secret`, denotes a secret."""
    return isinstance(name, str) and _SECRET.fullmatch(name) is not None


def without_logins(text: str) -> str:
    """Return a text without the user and password of any URL in it."""
    return _LOGIN.sub("", text)


def only_hosts(text: str) -> str:
    """Return a text with each URL reduced to its scheme, host and port, as the rest may hold a password or token."""
    return _URL.sub(r"\1\2", text)
