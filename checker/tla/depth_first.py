"""Makes TLC search depth first, by an option in current releases and by a patch in older ones.

A trace that leaves choices open needs only one path to its end. A breadth-first search visits all the others first.
"""

import tempfile
import zipfile
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.tla import tlc_patch
from checker.tla.features import REMEDY
from checker.tla.user_cache import process_cache, user_cache

_OWN_STACK: Final = "tlc2/tool/queue/StateDeque.class"
USE_OWN_STACK: Final = "-Dtlc2.tool.queue.IStateQueue=StateDeque"
_PATCHES: Final = {tlc_patch.MEMORY_QUEUE: tlc_patch.as_stack, tlc_patch.MODEL_CHECKER: tlc_patch.with_memory_queue}


def stack_patch(file: Path, digest: str, earlier: Path | None) -> Path | None:
    """Return a jar that makes the TLC in `file` search depth first, or None if `USE_OWN_STACK` does that.

    The jar includes the classes of the `earlier` patch, and is cached under TLC's `digest`.

    Raises:
        CannotCheck: This release of TLC cannot be made to search depth first.
    """
    with zipfile.ZipFile(file) as jar:
        if _OWN_STACK in jar.namelist():
            return None
        try:
            return _patch(jar, digest, earlier, user_cache())
        except OSError:
            return _patch(jar, digest, earlier, process_cache())


def _patch(jar: zipfile.ZipFile, digest: str, earlier: Path | None, folder: Path) -> Path:
    if zipfile.is_zipfile(patch := folder / f"depth-first-{digest}.jar"):
        return patch
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder) as scratch:  # another process may do the same meanwhile
        (draft := Path(scratch, patch.name)).write_bytes(earlier.read_bytes() if earlier else b"")
        with zipfile.ZipFile(draft, "a") as archive:
            for name, change in _PATCHES.items():
                original = jar.read(file) if (file := f"{name}.class") in jar.namelist() else b""
                if (changed := change(original)) == original:
                    raise CannotCheck(f"{jar.filename}: this TLC cannot search depth first; {REMEDY}")
                archive.writestr(file, changed)
        draft.replace(patch)
    return patch
