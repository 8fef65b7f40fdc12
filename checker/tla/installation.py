"""Downloads official releases of the TLA+ tools and the Community Modules into the user's cache, and finds them again.

Releases come from GitHub's REST API, or from a mirror of it. A file is kept only if it has the SHA-256 that the user
gave, or else the checksum that its release publishes. The record that names the files is written last, so an
installation that fails or is interrupted leaves the previous one in use.

Upstream replaces the files of its default release with each commit, so neither a tag nor a checksum lets anybody fetch
the same jar again. A project that wants a fixed TLC therefore keeps copies of the jars, in its repository or at an
address of its own, and names them with their checksums in a lock file. Where that file applies, no other TLC is used.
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
from checker.support.text import read_json
from checker.support.untrusted import require_format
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
LOCK_FORMAT: Final = 2
"""The format of a new lock file. Format 1 has no number, and names releases of upstream instead of copies."""
_RECORD: Final = "installed.json"
_OWN_COPY: Final = "(own copy)"
_LOCK_ADVICE: Final = "run `checker tlc lock FOLDER`, and commit that folder with the new lock file"
_REPLACED_UPSTREAM: Final = re.compile(
    r"\w+://((www\.|api\.)?github\.com(:\d+)?/+(repos/)?tlaplus|nightly\.tlapl\.us(:\d+)?)/|.*/releases/latest/", re.I
)


class Wanted(NamedTuple):
    """A file to download from a GitHub release.

    `release` is the tag or "latest" that the user has asked for, and `sha256` is the checksum that the user expects. If
    they are None, `default_release` and its published checksum are used.
    """

    repository: str
    name: str
    default_release: str
    release: str | None = None
    sha256: str | None = None


TOOLS: Final = Wanted("tlaplus/tlaplus", "tla2tools.jar", TOOLS_RELEASE)
COMMUNITY_MODULES: Final = Wanted("tlaplus/CommunityModules", "CommunityModules-deps.jar", LATEST)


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
        return self.path.is_file() and sha256_of(self.path) == self.sha256


class Installation(msgspec.Struct, frozen=True):
    """The jars of the TLA+ tools and of the Community Modules, in the user's cache."""

    tools: Download
    community: Download


class _Pin(msgspec.Struct, omit_defaults=True):
    """A locked jar. `copy` is its address, or its path from the lock file's folder. Format 1 has `release` instead."""

    sha256: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")]
    copy: str = ""
    release: str = ""

    def __post_init__(self) -> None:
        if bool(self.copy) == bool(self.release):
            raise ValueError("a jar needs either `copy` or `release`")

    def cached(self, name: str) -> Download:
        return Download(name, self.release or _OWN_COPY, self.sha256, f"the SHA-256 in {LOCK_FILE}")


class _Lock(msgspec.Struct, kw_only=True):
    format: int = 1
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


def lock_file() -> Path | None:
    """Return the lock file that applies in the current directory, if there is one.

    It is the nearest one from that directory up to the root of its Git repository. Outside a repository, only the
    current directory counts, because the folders above it may belong to other people.
    """
    folders = [Path.cwd(), *Path.cwd().parents]
    root = next((at for at, each in enumerate(folders) if os.path.lexists(each / ".git")), 0)
    return next(filter(os.path.lexists, (each / LOCK_FILE for each in folders[: root + 1])), None)


def current() -> Installation | None:
    """Return the jars that the lock file names, or else those of `checker tlc install`, or None if there is neither.

    Raises CannotCheck if the locked jars are not installed, or if the installation is damaged, so that the checker does
    not silently fall back to another TLC. Only `install` takes a jar out of a project, which may be a stranger's.
    """
    if file := lock_file():
        lock = _read_lock(file)
        found = Installation(lock.tools.cached(TOOLS.name), lock.community.cached(COMMUNITY_MODULES.name))
        if not (found.tools.is_intact() and found.community.is_intact()):
            raise CannotCheck(f"the TLC that {file} names is not installed; run `checker tlc install`")
        return found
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
    return found


def locked_checksums() -> tuple[str, str] | None:
    """Return the SHA-256 of the locked TLA+ tools and Community Modules, or None if no lock file applies."""
    lock = _read_lock(file) if (file := lock_file()) else None
    return (lock.tools.sha256, lock.community.sha256) if lock else None


def checksums_of(*jars: Path | None) -> tuple[str, ...]:
    """Return the SHA-256 of each jar, or "" for one that is missing."""
    return tuple(sha256_of(jar) if jar and jar.is_file() else "" for jar in jars)


def require_locked(tools: Path, community: Path | None) -> None:
    """Raise CannotCheck if a lock file applies, and the jars that the user has named are not the locked ones."""
    if (locked := locked_checksums()) and locked != checksums_of(tools, community):
        raise CannotCheck(
            f"{tools}, with the Community Modules beside it, is not the TLC that {lock_file()} names; leave out "
            "--tlc-jar and unset $TLA2TOOLS_JAR, or delete the lock file"
        )


def sha256_of(file: Path) -> str:
    """Return the SHA-256 of a file in hexadecimal. Raises OSError if the file cannot be read."""
    with file.open("rb") as opened:
        return hashlib.file_digest(opened, "sha256").hexdigest()


def install(tools: Wanted, community: Wanted, api_url: str, try_out: Callable[[Installation], None]) -> str:
    """Put the TLA+ tools and the Community Modules into the cache, and return a description of what was done.

    If a lock file applies, its jars are fetched, and serve only where it applies. Otherwise upstream's jars become the
    user's default. No lock file is written. After any error, the previous installation stays in use.

    Args:
        api_url: The base URL of GitHub's REST API, or of a mirror. All requests use HTTPS unless this URL does not.
        try_out: A test of the new installation, which rejects it by raising an exception.

    Raises:
        CannotCheck: A download failed, its checksum is missing or wrong, or the lock file names other jars.
        OSError: The user's cache could not be written.
    """
    if file := lock_file():
        lock = _read_lock(file)
        jars = _locked(tools, lock.tools, file, api_url), _locked(community, lock.community, file, api_url)
        try_out(Installation(*jars))
        if lock.tools.release:
            return f"installed the jars of {file}, which upstream may replace at any time ({_LOCK_ADVICE})"
        return f"installed the jars of {file}"
    new = Installation(_download(tools, api_url), _download(community, api_url))
    try_out(new)
    _write(_folder() / _RECORD, msgspec.json.encode(new))
    return "installed"


def lock_jars(
    place: str, tools: Wanted, community: Wanted, api_url: str, try_out: Callable[[Installation], None]
) -> Path:
    """Lock and install the two jars that the project keeps at `place`, and return the path of the lock file.

    The lock file that applies is replaced. If there is none, it is created in the current directory. Nothing in the
    project changes unless `try_out` accepts the jars. The other arguments and the errors are those of `install`.

    Args:
        place: The address of a folder that has both jars, or a folder below that of the lock file. If such a folder
            lacks a jar, it gets upstream's.
    """
    file = lock_file() or LOCK_FILE.absolute()
    require_format(file, "format", LOCK_FORMAT)
    folder = _place_in_lock(place, file)
    jars, pins, missing = [], [], {}
    for wanted in (tools, community):
        copy = f"{folder}/{wanted.name}"
        if not _is_address(copy) and not os.path.lexists(file.parent / copy):
            missing[file.parent / copy] = jar = _download(wanted, api_url)
        elif wanted.release:
            raise CannotCheck(f"{copy} is locked as it is, so name no release; or delete that jar, to replace it")
        else:
            jar = _fetch_copy(wanted, copy, file)
        jars.append(jar)
        pins.append(_Pin(jar.sha256, copy))
    try_out(Installation(*jars))
    for path, jar in missing.items():
        _write(path, jar.path.read_bytes())
    content = msgspec.json.encode(_Lock(format=LOCK_FORMAT, tools=pins[0], community=pins[1]))
    _write(file, msgspec.json.format(content) + b"\n")
    return file


def uninstall() -> bool:
    """Delete all jars that `checker tlc install` has downloaded, and return whether there was an installation.

    Raises OSError if the record of the installation cannot be deleted.
    """
    was_installed = _folder().exists()
    (_folder() / _RECORD).unlink(missing_ok=True)
    shutil.rmtree(_folder(), ignore_errors=True)
    return was_installed


def _folder() -> Path:
    return user_cache() / "tlc"


def _read_lock(file: Path) -> _Lock:
    require_format(file, "format", LOCK_FORMAT)
    try:
        if not file.is_file():
            raise CannotCheck("it is not a regular file")
        return msgspec.convert(read_json(file), _Lock)
    except (CannotCheck, msgspec.ValidationError) as error:
        raise CannotCheck(f"{file}: is not a lock file ({error}); restore it, or {_LOCK_ADVICE}") from error


def _is_address(place: str) -> bool:
    return "://" in place


def _place_in_lock(place: str, file: Path) -> str:
    """Return a folder of jars as the lock file names it. Raises CannotCheck unless the project can keep jars there."""
    if not _is_address(place):
        if not (folder := Path(place).resolve()).is_relative_to(file.parent):
            raise CannotCheck(f"{place}: is outside {file.parent}, so a checkout would lack it; name a folder inside")
        return folder.relative_to(file.parent).as_posix()
    if re.search(r"^\w+://[^/]*@|[?#]", place):
        raise CannotCheck("the address has a password or a query, which may expire and would be committed; remove it")
    if _REPLACED_UPSTREAM.match(f"{place}/"):
        raise CannotCheck(f"{place}: its files may be replaced; name an address of your own, or {_LOCK_ADVICE}")
    if place.endswith(".jar"):
        raise CannotCheck(f"{place}: name the folder that has {TOOLS.name} and {COMMUNITY_MODULES.name}, not a jar")
    return place.rstrip("/")


def _locked(wanted: Wanted, pin: _Pin, file: Path, api_url: str) -> Download:
    """Return the jar that the lock file names. A download is made only if the cache does not have the jar.

    A copy in the repository is always read, so that a missing one is noticed before the cache expires.
    """
    if (wanted.release or pin.release, (wanted.sha256 or pin.sha256).lower()) != (pin.release, pin.sha256):
        raise CannotCheck(f"{file} names another {wanted.name}; to change it, use `checker tlc lock`")
    locked, wanted = pin.cached(wanted.name), wanted._replace(release=pin.release, sha256=pin.sha256)
    if pin.copy and not (_is_address(pin.copy) and locked.is_intact()):
        _fetch_copy(wanted, pin.copy, file)
    elif not locked.is_intact():
        try:
            _download(wanted, api_url)
        except CannotCheck as error:
            raise CannotCheck(
                f"{error}. {file} names a jar that upstream may have replaced: {_LOCK_ADVICE}; or delete the lock "
                "file, to use upstream's latest jars"
            ) from error
    return locked


def _fetch_copy(wanted: Wanted, copy: str, file: Path) -> Download:
    """Put a project's own jar into the cache. `copy` is its address, or its path from the folder of the lock `file`."""
    if _is_address(copy):
        content = _get(copy, copy, f"publish {wanted.name} there, under an HTTPS address that needs no login")
    elif (path := file.parent / copy).is_file() and path.stat().st_size <= FILE_BYTES_MAX:
        content = path.read_bytes()
    else:
        raise CannotCheck(f"{path}: is missing, or is not a jar; commit it, and check that .gitignore lets you")
    actual = hashlib.sha256(content).hexdigest()
    if wanted.sha256 and actual != wanted.sha256.lower():
        raise CannotCheck(
            f"{copy}: its SHA-256 is {actual}, not {wanted.sha256}; restore the jar (with `git lfs pull`, if it is in "
            "Git LFS), or lock the new one with `checker tlc lock`"
        )
    download = Download(wanted.name, _OWN_COPY, actual, f"the SHA-256 in {LOCK_FILE}")
    _write(download.path, content)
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
    """A handler that refuses requests and redirections without HTTPS. It allows HTTP only if `named_url` uses HTTP."""

    def __init__(self, named_url: str, advice: str) -> None:
        self._schemes = ("https://", "http://") if named_url.startswith("http://") else ("https://",)
        self._advice = advice

    def default_open(self, request: urllib.request.Request) -> None:
        if not request.full_url.startswith(self._schemes):
            raise CannotCheck(f"{request.full_url!r} is not an HTTPS address, so it is not used; {self._advice}")


def _get(url: str, named_url: str, advice: str = "") -> bytes:
    """Return the content at `url`. `named_url` is the address that the user gave, from which `url` was found.

    `advice` replaces the remedies in error messages, which are otherwise those for a release on GitHub.
    """
    check = advice or "check --api-url"
    try:
        request = urllib.request.Request(url)
        is_api = named_url.rstrip("/") == API_URL and url.startswith(f"{API_URL}/")  # not an address from a lock file
        if is_api and (token := os.environ.get(TOKEN_VARIABLE)):
            request.add_unredirected_header("Authorization", f"Bearer {token}")
        with urllib.request.build_opener(_HttpsOnly(named_url, check)).open(request, timeout=TIMEOUT_S) as response:
            content: bytes = response.read(FILE_BYTES_MAX + 1)
    except urllib.error.HTTPError as error:
        remedies = {404: "name another release", 403: f"if that is a rate limit, set ${TOKEN_VARIABLE}"}
        remedy = advice or remedies.get(error.code, "try again later")
        raise CannotCheck(f"{url}: HTTP status {error.code}; {remedy}") from error
    except (OSError, HTTPException, ValueError) as error:
        remedy = advice or (
            "without access to it, use a mirror (--api-url), or copy tla2tools.jar and CommunityModules-deps.jar from "
            "their releases on GitHub into one folder of your project, and run `checker tlc lock FOLDER`"
        )
        raise CannotCheck(f"{url}: cannot be downloaded ({getattr(error, 'reason', error)}); {remedy}") from error
    if len(content) > FILE_BYTES_MAX:
        raise CannotCheck(f"{url}: has more than {FILE_BYTES_MAX} bytes; {check}")
    return content


def _write(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=path.parent) as scratch:
        with Path(scratch, path.name).open("wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file)
        Path(scratch, path.name).replace(path)
