"""Which values of a configuration are secrets, by the names of their keys, and a tree without them.

By name, so that the secrets of a new section are recognised without a change here.
"""

import re
from collections.abc import Iterator
from typing import Final

VARIABLE: Final = re.compile(r"\$\{([A-Za-z_][A-Za-z0-9_]*)\}")
"""`${NAME}`: taken from the environment of the node that reads it."""
SECRET_CHARS_MIN: Final = 15
"""For the cluster secret and master keys. Anyone who has a text that they sealed can test guesses offline.

The number is the minimum length of a password in NIST SP 800-63B-4, section 3.1.1.2.
"""
_SECRET: Final = re.compile(r"(?:.*_)?(?:secret|password|token|credentials|access_key_id|secret_access_key)")
_URL: Final = re.compile(r"""\b([a-z]+://)(?:[^\s"/]*@)?([^\s"'/?\\]*)[^\s"\\]*""")


def written_secrets(tree: object, key: str = "") -> Iterator[tuple[str, str]]:
    """The key and text of each secret that is written in the tree, not as a variable. Key ids do not count."""
    for name, value, is_secret in _texts(tree, key, False):
        if is_secret and value and not name.endswith("access_key_id") and not VARIABLE.fullmatch(value):
            yield name, value


def without_secrets(tree: object, key: str = "", is_secret: bool = False) -> object:
    """The tree with each literal secret replaced by a variable named after its key.

    `archive.s3.credentials.secret_access_key` becomes `${AMBERIO_ARCHIVE_S3_CREDENTIALS_SECRET_ACCESS_KEY}`, and a
    variable stays as it is. Reading the result without these variables in the environment is an error that names them.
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
    """Does a key with this name hold a secret?"""
    return isinstance(name, str) and _SECRET.fullmatch(name) is not None


def only_hosts(text: str) -> str:
    """The text with each URL cut down to its host: the rest may be a password, or a webhook's token."""
    return _URL.sub(r"\1\2", text)
