"""Finds out which version of TLC a jar is, and which known defects it has that can falsify a verdict.

Defects of evaluation are found by running TLC on an example of each. If there is one, TLC runs again with the class
from checker/tla/tlc_patch.py, and a defect counts as neutralised only if its example is then right. A race cannot be
provoked reliably, so its fix is looked for in the jar. The result is cached by the jar's digest.

The list of defects is a sample, and will never be complete. A jar that has any of them is therefore outdated, whether
or not the defect is neutralised.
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

from checker.errors import CannotCheck
from checker.scope import Defect, Release
from checker.tla.tlc_patch import LAZY_FUNCTION, with_forced_evaluation
from checker.tla.user_cache import process_cache

LIVENESS_RACE: Final = Defect(
    971, "several workers can miss a violation of liveness", "use TLA+ tools 1.7.4 or later", "one worker for liveness"
)
FORCED_EVALUATION: Final = "forced evaluation"
_PROBED: Final = {
    Defect(604, "a true property of liveness is refuted", "use a current TLC"): "No error has been found",
    Defect(725, "ENABLED of an instantiated action is wrong", "use a current TLC"): "<<725, TRUE>>",
    Defect(798, "states are lost if operators pass on a primed variable", "use a current TLC"): "<<798, TRUE>>",
    Defect(1145, "an EXCEPT on a lazy function is lost in a sequence", "use a current TLC"): "<<1145, TRUE>>",
    Defect(1302, "an EXCEPT on a lazy function corrupts its copies", "use a current TLC"): "<<1302, TRUE>>",
}
"""The defects that `_EXAMPLES` provokes, each with the text that TLC prints if it does not have the defect."""
_EXAMPLES: Final = {
    "Defects.tla": r"""---- MODULE Defects ----
EXTENDS Integers, Sequences, TLC
ASSUME PrintT(<<1145, Tail([[i \in 1..2 |-> 0] EXCEPT ![2] = 7])[1] = 7>>)
ASSUME \E f \in {[[s \in SUBSET {1} |-> <<>>] EXCEPT ![{}] = ({} :> <<>>)]} :
       \E g \in {[f EXCEPT ![{1}] = <<7>>]} :
           PrintT(<<1302, DOMAIN TLCEval(f) = DOMAIN TLCEval(g)>>)
VARIABLES count, ticks, items
Q == INSTANCE Queue WITH head <- count, count <- ticks, queue <- items
Sorted(s) == s \in [1..2 -> 3..4] /\ \A i \in 1..2 : s[i] = i + 2
Valid(s) == Sorted(s)
Good(s) == LET copy == s IN Valid(copy)
Init == count = 0 /\ ticks = 0 /\ items = <<1, 2>>
Next == Good(items') /\ UNCHANGED <<count, ticks>>
Spec == Init /\ [][Next]_<<count, ticks, items>>
Report == PrintT(IF items = <<1, 2>> THEN <<725, ~Q!CanDrop>> ELSE <<798, items = <<3, 4>> >>)
Holds == FALSE ~> count = 1
====
""",
    "Queue.tla": r"""---- MODULE Queue ----
EXTENDS Sequences
VARIABLES head, count, queue
Drop == count' = 7 /\ head' = 1 /\ queue' = SelectSeq(queue, LAMBDA item : item # head') /\ queue' = <<1, 2>>
CanDrop == ENABLED Drop
====
""",
    "Defects.cfg": "SPECIFICATION Spec INVARIANT Report PROPERTY Holds\n",
}
_CACHE_FORMAT: Final = 2  # raise it when the examples or the patch change
_RELEASE, _PATCH = "release.json", "forced-evaluation.jar"

RunTlc = Callable[[Path, Path | None], str]
"""A function that runs TLC on a module and returns all output.

The second argument is a patch jar to put first on the class path, or None.
"""


def examine(jar: Path, digest: str, cache_dir: Path, run: RunTlc) -> tuple[Release, Path | None]:
    """Determine the version and the known bugs of a TLC jar, by running it on small examples.

    The result is cached under the jar's `digest` in `cache_dir`, or for this process only if that is not writable.

    Returns:
        The release, and a patch jar to put before TLC on the class path. The patch is None if it would correct nothing.

    Raises:
        CannotCheck: TLC does not start.
    """
    name = f"tlc-{_CACHE_FORMAT}-{digest}"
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
    if not any(defect.neutralised_by == FORCED_EVALUATION for defect in release.defects):
        return release, None
    zipfile.ZipFile(folder / _PATCH).close()  # Java would silently ignore a missing or damaged jar
    return release, folder / _PATCH


def _probe(jar: Path, scratch: Path, run: RunTlc) -> Release:
    module, patch = scratch / "Defects.tla", scratch / _PATCH
    for name, text in _EXAMPLES.items():
        (scratch / name).write_text(text, encoding="utf-8")
    with zipfile.ZipFile(patch, "w") as archive:
        archive.writestr(f"{LAZY_FUNCTION}.class", with_forced_evaluation(_class_file(jar, LAZY_FUNCTION)))
    # Another process may replace the patch with its own, and a new time would invalidate Java's class archive.
    os.utime(patch, (jar.stat().st_mtime,) * 2)
    output = run(module, None)
    version = re.search(r"TLC2 Version (.+)", output)
    if version is None:
        raise CannotCheck(f"{jar}: TLC does not start ({output[-300:]}); name another tla2tools.jar")
    found = _shown(output)
    left = _shown(run(module, patch)) if found else []
    defects = [d if d in left else msgspec.structs.replace(d, neutralised_by=FORCED_EVALUATION) for d in found]
    # The fix of the race added a field of this name; the two bytes are its length.
    if b"\x00\x04DONE" not in _class_file(jar, "tlc2/tool/liveness/TableauNodePtrTable"):
        defects.append(LIVENESS_RACE)
    return Release(version[1].replace(" of Day Month 20??", ""), tuple(defects))


def _shown(output: str) -> list[Defect]:
    return [defect for defect, expected in _PROBED.items() if expected not in output]


def _class_file(jar: Path, name: str) -> bytes:
    with zipfile.ZipFile(jar) as archive, suppress(KeyError):
        return archive.read(f"{name}.class")
    return b""
