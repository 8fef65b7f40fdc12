"""Finds out which version of TLC a jar is and which known defects it has, and builds the patch that corrects them.

TLC runs on the examples without the patch, and then with it. A defect counts as neutralised only if its correction fits
the jar, and its example is then right. The result is cached.
"""

import os
import re
import tempfile
import zipfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
import xxhash
from msgspec.structs import replace

from checker.errors import CannotCheck
from checker.tla.defects.catalogue import EXAMPLES, KNOWN, SUCCESS, Known
from checker.tla.defects.class_file import Classes, Unfit
from checker.tla.user_cache import process_cache
from checker.verdict.scope import Release

_RELEASE, _PATCH = "release.json", "patch.jar"
_SOURCES: Final = sorted(Path(__file__).parent.glob("*.py"))
_SOURCE_DIGEST: Final = xxhash.xxh3_64_hexdigest(b"".join(map(Path.read_bytes, _SOURCES)))
"""A part of the cache's key, so that no patch outlives the code that made it."""

RunTlc = Callable[[Path, Path | None], str]
"""A function that runs TLC on a module and returns all output.

The second argument is a patch jar to put first on the class path, or None.
"""


def examine(jar: Path, digest: str, cache_dir: Path, run: RunTlc) -> tuple[Release, Path | None]:
    """Determine the version and the known defects of a TLC jar, by running it on small examples.

    The result is cached under the jar's `digest` in `cache_dir`, or for this process only if that is not writable.

    Returns:
        The release, and a patch jar to put before TLC on the class path. The patch is None if it would correct nothing.

    Raises:
        CannotCheck: TLC does not start.
    """
    name = f"tlc-{_SOURCE_DIGEST}-{digest}"
    try:
        return _cached(jar, cache_dir / name, run)
    except OSError:  # a read-only installation
        return _cached(jar, process_cache() / name, run)


def _cached(jar: Path, folder: Path, run: RunTlc) -> tuple[Release, Path | None]:
    with suppress(FileNotFoundError, msgspec.DecodeError, zipfile.BadZipFile):
        return _read(folder)
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder) as name:  # another process may do the same meanwhile
        scratch = Path(name)
        (scratch / _RELEASE).write_bytes(msgspec.json.encode(_probe(jar, scratch, run)))
        for file in (_PATCH, _RELEASE):
            (scratch / file).replace(folder / file)
    return _read(folder)


def _read(folder: Path) -> tuple[Release, Path | None]:
    release = msgspec.json.decode((folder / _RELEASE).read_bytes(), type=Release)
    with zipfile.ZipFile(folder / _PATCH) as patch:  # Java would silently ignore a missing or damaged jar
        return release, folder / _PATCH if patch.namelist() else None


def _probe(jar: Path, scratch: Path, run: RunTlc) -> Release:
    module, patch = scratch / "Defects.tla", scratch / _PATCH
    for name, text in EXAMPLES.items():
        (scratch / name).write_text(text, encoding="utf-8")
    output = run(module, None)
    if (version := re.search(r"TLC2 Version (.+)", output)) is None:
        raise CannotCheck(f"{jar}: TLC does not start ({output[-300:]}); name another tla2tools.jar")
    with zipfile.ZipFile(jar) as archive:
        found = [each for each in KNOWN if each.shows_in(output) or _is_in(each, Classes(archive))]
        corrected, unfit = Classes(archive), []
        for correct in dict.fromkeys(each.correct for each in found if each.correct):
            try:
                correct(corrected)
            except Unfit:
                unfit.append(correct)
    corrected.add_to(patch)
    # Another process may replace the patch with its own, and a new time would invalidate Java's class archive.
    os.utime(patch, (jar.stat().st_mtime,) * 2)
    output = run(module, patch) if found else output
    left = [each for each in found if each.correct in unfit or each.shows_in(output) or SUCCESS not in output]
    defects = (replace(each.defect, neutralised_by="") if each in left else each.defect for each in found)
    return Release(version[1].replace(" of Day Month 20??", ""), tuple(defects))


def _is_in(known: Known, classes: Classes) -> bool:
    with suppress(Unfit):  # a release without the class does not have the cause
        return known.is_in is not None and known.is_in(classes)
    return False
