"""Keeps secrets out of messages, verdicts and the directories of runs, which people publish and CI uploads.

Secrets come as `options`, a mapping from names to values. A value is secret if its name has a word such as "password",
"secret" or "token". So is the password in any value that is a URL or a connection string.
"""

import base64
import html
import json
import mmap
import os
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote, quote_plus, unquote

import msgspec

from checker.verdict import Verdict
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths

MASK: Final = "***"
CHARACTERS_MIN: Final = 6
"""The length below which a value, such as "true" or "30", cannot be told from the ordinary text of a log."""
_SECRET_NAME: Final = re.compile(
    r"passw(or)?d|passphrase|secret|token(?!s|iz)|credential|(api|private|master)[-_]?key|(?<![a-z])(pass|pwd?)(?![a-z])",
    re.IGNORECASE,
)
_ABOUT_A_SECRET: Final = re.compile(
    r"[-_.](ttl|s|ms|timeout|count|length|mode|type|status|provider|store|helper|name|file|path|dir)$", re.IGNORECASE
)
"""The endings of names whose values only describe a secret, such as `token_ttl`."""
_URL_PASSWORD: Final = re.compile(r"(://[^\s:/@]*:)(?!\d+/)([^\s]{1,200})@")
_SETTING: Final = re.compile(r"\b((?:password|passwd|pwd)=)('[^']*'|[^\s&;'\"]+)", re.IGNORECASE)
_ORDINARY: Final = re.compile(r"[a-z]{,8}|[\d.]*")
"""The values that may also be part of the evidence, such as "postgres" or "123456". To erase them would falsify it."""


def redacted(text: str, options: Mapping[str, str]) -> str:
    """Return a message with "***" for the secrets of `options`, and for any password in a URL or connection string.

    Bytes that were not UTF-8 become escapes, so that the message can be stored and printed.
    """
    for form in _forms({*_named(options), *filter(_is_distinctive, _embedded(options))}):
        text = re.sub(_pattern(form), MASK, text)
    text = _SETTING.sub(r"\1***", _URL_PASSWORD.sub(r"\1***@", text))
    return text.encode(errors="backslashreplace").decode()


def with_environment(options: Mapping[str, str]) -> dict[str, str]:
    """Return the options together with the environment variables, which plug-ins can read and nodes inherit."""
    variables = {
        f"${name}": value
        for name, value in os.environ.items()
        if len(value) >= CHARACTERS_MIN and not (value.startswith("/") and os.path.lexists(value))  # such as $PWD
    }
    return {**variables, **options}


def redacted_verdict(verdict: Verdict, options: Mapping[str, str]) -> Verdict:
    """Return a verdict without the secrets of the options and the environment, whichever field quotes them."""
    text = original = msgspec.json.encode(verdict).decode()
    for form in _forms(_outside_evidence(_secrets(options), Path(verdict.run))):
        text = text.replace(json.dumps(form, ensure_ascii=False)[1:-1], MASK)
    return verdict if text == original else msgspec.json.decode(text, type=Verdict)


@contextmanager
def erasing_secrets(run_paths: RunPaths, options: Mapping[str, str]) -> Iterator[None]:
    """Overwrite the secrets of the options and the environment in a run's files, however the block ends.

    Each secret becomes as many asterisks as it has bytes, so offsets into logs stay valid. A value that may be ordinary
    text is erased only from the nodes' own files, and a very short one only from their configuration.

    Raises:
        HarnessError: A file with a secret can be neither changed nor deleted.
    """
    try:
        yield
    finally:
        secrets, root = _secrets(options), run_paths.root
        _erase(root, _outside_evidence(secrets, root))
        _erase(run_paths.homes, secrets)
        for directory in (run_paths.logs, run_paths.disks, run_paths.copies, run_paths.backing_stores):
            _erase(directory, [each for each in secrets if len(each) >= CHARACTERS_MIN])


def _named(options: Mapping[str, str]) -> Iterator[str]:
    names = (name for name in options if _SECRET_NAME.search(name) and not _ABOUT_A_SECRET.search(name))
    return (str(options[name]) for name in names if options[name])


def _embedded(options: Mapping[str, str]) -> Iterator[str]:
    for value in map(str, options.values()):
        for found in (*_URL_PASSWORD.finditer(value), *_SETTING.finditer(value)):
            yield from (found[2].strip("'"), unquote(found[2]))


def _secrets(options: Mapping[str, str]) -> set[str]:
    """Return all secrets of the options and the environment. A secret of several lines counts line by line."""
    given = with_environment(options)
    whole = {*_named(given), *_embedded(options), *filter(_is_distinctive, _embedded(given))} - {""}
    lines = (line.strip() for each in whole for line in each.splitlines())
    return whole | {line for line in lines if len(line) >= CHARACTERS_MIN}


def _pattern(form: str) -> str:
    """Return the regular expression for a form of a secret. A short one counts only as a whole word."""
    return re.escape(form) if len(form) >= CHARACTERS_MIN else rf"(?<!\w){re.escape(form)}(?!\w)"


def _is_distinctive(secret: str) -> bool:
    return len(secret) >= CHARACTERS_MIN and not _ORDINARY.fullmatch(secret)


def _outside_evidence(secrets: Collection[str], run: Path) -> list[str]:
    return [each for each in secrets if _is_distinctive(each) and each not in str(run.absolute())]


def _forms(secrets: Collection[str]) -> list[str]:
    """Return the secrets in each encoding in which programs commonly write them, the longest first."""
    forms = set(secrets)
    for each in secrets:
        raw = os.fsencode(each)
        forms |= {json.dumps(each)[1:-1], json.dumps(each, ensure_ascii=False)[1:-1], repr(each)[1:-1]}
        forms |= {quote(raw, ""), quote_plus(raw), html.escape(each)}
        if len(each) >= CHARACTERS_MIN:
            forms.add(base64.b64encode(raw).decode())
    return sorted(forms, key=len, reverse=True)


def _erase(directory: Path, secrets: Collection[str]) -> None:
    forms = [re.compile(os.fsencode(_pattern(form))) for form in _forms(secrets)]
    files = (Path(parent, name) for parent, _, names in os.walk(directory) for name in names) if forms else ()
    for file in files:
        if not _has_any(file, forms):
            continue
        try:
            # A node may run as another user, or have linked to a file of the user's, which must stay as it is.
            if os.access(file, os.W_OK) and file.stat().st_nlink == 1:
                _overwrite(file, forms)
            else:
                file.unlink()
        except OSError as error:
            raise HarnessError(f"{file} has a secret that cannot be erased ({error.strerror}); delete it") from None


def _overwrite(file: Path, forms: Collection[re.Pattern[bytes]]) -> None:
    with file.open("r+b") as opened, mmap.mmap(opened.fileno(), 0) as content:
        for form in forms:
            for start, end in [found.span() for found in form.finditer(content)]:
                content[start:end] = b"*" * (end - start)


def _has_any(file: Path, forms: Collection[re.Pattern[bytes]]) -> bool:
    with suppress(OSError, ValueError):  # an unreadable or empty file reveals nothing
        if file.is_file() and not file.is_symlink():
            with file.open("rb") as opened, mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ) as content:
                return any(form.search(content) for form in forms)
    return False
