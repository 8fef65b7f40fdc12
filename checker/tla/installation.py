"""Downloads official releases of the TLA+ tools and the Community Modules into the user's cache, and finds them again.

Releases come from GitHub's REST API, or from a mirror of it. A file is kept only if it has the SHA-256 that the user
gave, or else the checksum that its release publishes. The record that names the files is written last, so an
installation that fails or is interrupted leaves the previous one in use.

Upstream replaces the files of its default release, so a tag does not identify a jar. An installation therefore writes
its checksums to a lock file in the current directory. Where that file exists, no other jars are installed.
"""

import hashlib
import os
import re
import shutil
import tempfile
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import msgspec

from checker.errors import CannotCheck
from checker.tla.user_cache import user_cache

API_URL: Final = "https://api.github.com"
TOKEN_VARIABLE: Final = "GITHUB_TOKEN"
TOOLS_RELEASE: Final = "v1.8.0"
"""The release of the TLA+ tools to install by default, which is the first that works with the Community Modules.

GitHub lists it as a pre-release, so asking for "latest" would not find it.
"""
LATEST: Final = "latest"
TIMEOUT_S: Final = 60.0
FILE_BYTES_MAX: Final = 200 * 2**20
LOCK_FILE: Final = Path("tlc.lock")
_RECORD: Final = "installed.json"


class Wanted(NamedTuple):
    """A file to download from a GitHub release.

    `release` is the tag or "latest" that the user has asked for, and `sha256` is the checksum that the user expects. If
    one is None, it comes from the lock file. Without that file, `default_release` and its published checksum are used.
    """

    repository: str
    name: str
    default_release: str
    release: str | None = None
    sha256: str | None = None


class Download(msgspec.Struct, frozen=True):
    """A downloaded file in the user's cache. `verified_by` describes the checksum against which it was verified."""

    name: str
    release: str
    sha256: str
    verified_by: str

    @property
    def path(self) -> Path:
        return _folder() / self.sha256 / self.name

    def is_intact(self) -> bool:
        """Return whether the file is in the cache, and has its checksum."""
        return self.path.is_file() and hashlib.sha256(self.path.read_bytes()).hexdigest() == self.sha256


class Installation(msgspec.Struct, frozen=True):
    """The jars that `checker tlc install` has made the default."""

    tools: Download
    community: Download


class _Pin(msgspec.Struct):
    release: str
    sha256: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]


class _Lock(msgspec.Struct):
    tools: _Pin
    community: _Pin


class _Asset(msgspec.Struct):
    name: str
    browser_download_url: str
    digest: str | None = None


class _Release(msgspec.Struct):
    tag_name: str
    assets: list[_Asset]
    body: str | None = None


def current() -> Installation | None:
    """Return the jars that `checker tlc install` has downloaded, or None if nothing is installed.

    Raises CannotCheck if the installation is damaged, so that the checker does not silently fall back to an older TLC.
    It is also an error if the lock file names other jars.
    """
    record = _folder() / _RECORD
    if not os.path.exists(record):  # noqa: PTH110 # which does not raise if the cache cannot be read at all
        return None
    try:
        found = msgspec.json.decode(record.read_bytes(), type=Installation)
        for each in (found.tools, found.community):
            if not each.is_intact():
                raise ValueError(f"{each.path} is missing or has changed")
    except (OSError, ValueError) as error:
        raise CannotCheck(
            f"the TLC in {_folder()} is damaged ({error}); run `checker tlc install` again, or `checker tlc uninstall`"
        ) from error
    if _read_lock() not in (None, _lock_of(found)):
        raise CannotCheck(f"the installed TLC is not the one that {LOCK_FILE} names; run `checker tlc install`")
    return found


def install(tools: Wanted, community: Wanted, api_url: str, try_out: Callable[[Installation], None]) -> Installation:
    """Download the TLA+ tools and the Community Modules, verify their checksums, and make them the default.

    The lock file is written unless it exists. After any error, the previous installation stays in use.

    Args:
        api_url: The base URL of GitHub's REST API, or of a mirror. All requests use HTTPS unless this URL does not.
        try_out: A test of the new installation, which rejects it by raising an exception.

    Raises:
        CannotCheck: A download failed, its checksum is missing or wrong, or the lock file names other jars.
        OSError: The user's cache or the lock file could not be written.
    """
    if lock := _read_lock():
        new = Installation(_locked(tools, lock.tools, api_url), _locked(community, lock.community, api_url))
    else:
        new = Installation(_download(tools, api_url), _download(community, api_url))
    try_out(new)
    if not lock:
        _write(LOCK_FILE, msgspec.json.format(msgspec.json.encode(_lock_of(new))) + b"\n")
    _write(_folder() / _RECORD, msgspec.json.encode(new))
    return new


def uninstall() -> bool:
    """Delete all jars that `checker tlc install` has downloaded, and return whether there was an installation.

    Raises OSError if the record of the installation cannot be deleted.
    """
    was_installed = (_folder() / _RECORD).exists()
    (_folder() / _RECORD).unlink(missing_ok=True)
    shutil.rmtree(_folder(), ignore_errors=True)
    return was_installed


def _folder() -> Path:
    return user_cache() / "tlc"


def _read_lock() -> _Lock | None:
    if not os.path.lexists(LOCK_FILE):
        return None
    try:
        return msgspec.json.decode(LOCK_FILE.read_bytes(), type=_Lock)
    except (OSError, ValueError) as error:
        raise CannotCheck(f"{LOCK_FILE}: cannot be read ({error}); restore the file, or delete it") from error


def _lock_of(installed: Installation) -> _Lock:
    return _Lock(*(_Pin(each.release, each.sha256) for each in (installed.tools, installed.community)))


def _locked(wanted: Wanted, pin: _Pin, api_url: str) -> Download:
    """Return the file that the lock file names. It is downloaded only if the cache does not have it."""
    advice = f"{LOCK_FILE} pins {wanted.name} {pin.release} by its checksum; to install another jar, delete that file"
    if _Pin(wanted.release or pin.release, (wanted.sha256 or pin.sha256).lower()) != pin:
        raise CannotCheck(advice)
    download = Download(wanted.name, pin.release, pin.sha256, f"the SHA-256 in {LOCK_FILE}")
    if not download.is_intact():
        try:
            _download(wanted._replace(release=pin.release, sha256=pin.sha256), api_url)
        except CannotCheck as error:
            raise CannotCheck(f"{error}. {advice}") from error
    return download


def _download(wanted: Wanted, api_url: str) -> Download:
    tag = wanted.release or wanted.default_release
    which = LATEST if tag == LATEST else f"tags/{urllib.parse.quote(tag, safe='')}"
    url = f"{api_url.rstrip('/')}/repos/{wanted.repository}/releases/{which}"
    try:
        release = msgspec.json.decode(_get(url, api_url), type=_Release)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CannotCheck(f"{url}: is not a release of GitHub's API ({error}); check --api-url") from error
    asset = next((each for each in release.assets if each.name == wanted.name), None)
    if asset is None:
        raise CannotCheck(f"{wanted.repository} {release.tag_name} has no file {wanted.name}; name another release")
    algorithm, expected, source = _checksum(wanted, release, asset)
    content = _get(asset.browser_download_url, api_url)
    if (actual := hashlib.new(algorithm, content).hexdigest()) != expected.lower():
        raise CannotCheck(
            f"{asset.browser_download_url}: its checksum is {actual}, but {source} is {expected}; nothing was "
            "installed. Try again, and check whether the release has been replaced"
        )
    download = Download(wanted.name, release.tag_name, hashlib.sha256(content).hexdigest(), source)
    _write(download.path, content)
    return download


def _checksum(wanted: Wanted, release: _Release, asset: _Asset) -> tuple[str, str, str]:
    """Return the expected checksum of a download as (algorithm, value, description of its source).

    GitHub has published digests since June 2025, and older release notes have lines `SHA-1|name`. Raises CannotCheck if
    neither exists and the user has given no checksum.
    """
    if wanted.sha256:
        return "sha256", wanted.sha256, "the SHA-256 that was given"
    if asset.digest and asset.digest.startswith("sha256:"):
        return "sha256", asset.digest.removeprefix("sha256:"), "the SHA-256 of the release"
    if noted := re.search(rf"\b([0-9a-f]{{40}})\s*\|\s*{re.escape(asset.name)}", release.body or ""):
        return "sha1", noted[1], "the SHA-1 in the release notes"
    raise CannotCheck(
        f"{wanted.repository} {release.tag_name} publishes no checksum of {asset.name}; give its SHA-256 (see --help)"
    )


class _HttpsOnly(urllib.request.BaseHandler):
    """A handler that refuses requests and redirections without HTTPS. It allows HTTP only if `api_url` uses HTTP."""

    def __init__(self, api_url: str) -> None:
        self._schemes = ("https://", "http://") if api_url.startswith("http://") else ("https://",)

    def default_open(self, request: urllib.request.Request) -> None:
        if not request.full_url.startswith(self._schemes):
            raise CannotCheck(f"{request.full_url!r} is not an HTTPS address, so it is not used; check --api-url")


def _get(url: str, api_url: str) -> bytes:
    try:
        request = urllib.request.Request(url)
        if url.startswith(f"{API_URL}/") and (token := os.environ.get(TOKEN_VARIABLE)):
            request.add_unredirected_header("Authorization", f"Bearer {token}")
        with urllib.request.build_opener(_HttpsOnly(api_url)).open(request, timeout=TIMEOUT_S) as response:
            content: bytes = response.read(FILE_BYTES_MAX + 1)
    except urllib.error.HTTPError as error:
        remedy = {404: "name another release", 403: f"if that is a rate limit, set ${TOKEN_VARIABLE}"}
        raise CannotCheck(f"{url}: HTTP status {error.code}; {remedy.get(error.code, 'try again later')}") from error
    except (OSError, HTTPException, ValueError) as error:
        raise CannotCheck(
            f"{url}: cannot be downloaded ({getattr(error, 'reason', error)}); without access to it, use a mirror "
            "(--api-url), or copy tla2tools.jar and CommunityModules-deps.jar from their releases on GitHub into one "
            "folder, and name the first in $TLA2TOOLS_JAR"
        ) from error
    if len(content) > FILE_BYTES_MAX:
        raise CannotCheck(f"{url}: has more than {FILE_BYTES_MAX} bytes; check --api-url")
    return content


def _write(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=path.parent) as scratch:
        with Path(scratch, path.name).open("wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file)
        Path(scratch, path.name).replace(path)
