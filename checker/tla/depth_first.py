"""Makes any release of TLC search depth first.

A trace that leaves choices open needs only one path to its end. A breadth-first search visits all the others first.
"""

import tempfile
import zipfile
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from checker.errors import CannotCheck
from checker.tla import class_archive, tlc_patch
from checker.tla.features import REMEDY
from checker.tla.user_cache import process_cache, user_cache

if TYPE_CHECKING:
    from checker.tla.tlc import Tool

_OWN_STACK: Final = "tlc2/tool/queue/StateDeque.class"
_USE_OWN_STACK: Final = "-Dtlc2.tool.queue.IStateQueue=StateDeque"
_PATCHES: Final = {tlc_patch.MEMORY_QUEUE: tlc_patch.as_stack, tlc_patch.MODEL_CHECKER: tlc_patch.with_memory_queue}


def depth_first(tool: "Tool") -> "Tool":
    """Return a copy of a tool that always explores the newest unexplored state next. Use it with one worker.

    Raises:
        CannotCheck: This release of TLC cannot be made to search depth first.
    """
    with zipfile.ZipFile(tool.jar) as jar:
        if _OWN_STACK in jar.namelist():
            return replace(tool, java_options=(*tool.java_options, _USE_OWN_STACK), resident=None)
        try:
            patch = _patch(tool, jar, user_cache())
        except OSError:
            patch = _patch(tool, jar, process_cache())
    tool = replace(tool, patch=patch, resident=None)
    return replace(tool, java_options=class_archive.java_options(tool.java, tool.jars)) if tool.java_options else tool


def _patch(tool: "Tool", jar: zipfile.ZipFile, folder: Path) -> Path:
    """Return a jar with the tool's own patch and the classes for a depth-first search. It is written only once."""
    if zipfile.is_zipfile(patch := folder / f"depth-first-{tool.digest}.jar"):
        return patch
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder) as scratch:  # another process may do the same meanwhile
        (draft := Path(scratch, patch.name)).write_bytes(tool.patch.read_bytes() if tool.patch else b"")
        with zipfile.ZipFile(draft, "a") as archive:
            for name, change in _PATCHES.items():
                original = jar.read(file) if (file := f"{name}.class") in jar.namelist() else b""
                if (changed := change(original)) == original:
                    raise CannotCheck(f"TLC {tool.release.version} cannot search depth first; {REMEDY}")
                archive.writestr(file, changed)
        draft.replace(patch)
    return patch
