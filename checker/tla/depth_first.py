"""Makes TLC search depth first, by an option in current releases and by a patch in older ones.

A trace that leaves choices open needs only one path to its end. A breadth-first search visits all the others first.
In an old release, TLC's unused queue in memory becomes a stack, and takes the place of its queue on disk.
The patch also has the class with which such a release reads the log of a trace module (see serialized.py).
"""

import tempfile
import zipfile
from pathlib import Path
from typing import Final

import xxhash

from checker.errors import CannotCheck
from checker.tla.defects.class_file import Classes, Unfit
from checker.tla.features import REMEDY
from checker.tla.serialized import READER, reader_class
from checker.tla.user_cache import process_cache, user_cache

_OWN_STACK: Final = "tlc2/tool/queue/StateDeque.class"
USE_OWN_STACK: Final = "-Dtlc2.tool.queue.IStateQueue=StateDeque"
_MEMORY_QUEUE: Final = "tlc2/tool/queue/MemStateQueue"
_DISK_QUEUE: Final = "tlc2/tool/queue/DiskStateQueue"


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
    corrections, reader = earlier.read_bytes() if earlier else b"", reader_class()
    version = xxhash.xxh3_64_hexdigest(corrections + reader)
    if zipfile.is_zipfile(patch := folder / f"depth-first-{digest}-{version}.jar"):
        return patch
    try:
        _use_stack(classes := Classes(jar))
    except Unfit as error:
        raise CannotCheck(f"{jar.filename}: this TLC cannot search depth first; {REMEDY}") from error
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder) as scratch:  # another process may do the same meanwhile
        (draft := Path(scratch, patch.name)).write_bytes(corrections)
        classes.add_to(draft)
        with zipfile.ZipFile(draft, "a") as archive:
            archive.writestr(zipfile.ZipInfo(f"{READER}.class"), reader)
        draft.replace(patch)
    return patch


def _use_stack(classes: Classes) -> None:
    """Let MemStateQueue dequeue `states[len - 1]`, the newest state. Its caller decrements `len`."""
    states, length = f"getfield {_MEMORY_QUEUE}.states:[Ltlc2/tool/TLCState;", f"getfield {_MEMORY_QUEUE}.len:J"
    newest = f"aload_0, {states}, aload_0, {length}, l2i, iconst_1, isub, aaload, areturn"
    classes[_MEMORY_QUEUE].wrap("dequeueInner:()Ltlc2/tool/TLCState;", newest)
    checker, constructor = classes["tlc2/tool/ModelChecker"], "<init>:(Ljava/lang/String;)V"
    checker.replace(f"new {_DISK_QUEUE}", f"new {_MEMORY_QUEUE}")
    checker.replace(f"invokespecial {_DISK_QUEUE}.{constructor}", f"invokespecial {_MEMORY_QUEUE}.{constructor}")
