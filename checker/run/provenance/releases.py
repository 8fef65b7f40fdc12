"""Recognises the runs and traces that another release of Amberio wrote, and says which release that was.

Amberio's specs describe one release of the server. They would refuse a correct run of another, so such a run gets no
verdict from them. Runs name their release from the run format 2 on. The commit that wrote an older run is inferred from
the fields of its run.json.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec

from checker.errors import CannotCheck
from checker.run.run_file import RunFile
from checker.support.resources import specs
from checker.trace import manifest as manifests
from checker.trace.load import first_line, is_trace_folder

_COMMITS: Final[tuple[str, ...]] = ("2d04ddb", "49f4e993", "5e121704", "6a8c72c2", "66f85f9b", "2ea47b6b")
"""The commits that wrote the trace schema 1 and recorded no release, oldest first."""
_WRITERS: Final[Mapping[str, tuple[str, ...]]] = {
    "says": _COMMITS[:2],
    "manifest": _COMMITS[1:],
    "archive": _COMMITS[1:4],
    "description": _COMMITS[2:],
    "origin": _COMMITS[4:],
    "served_until_us": _COMMITS[5:],
}
"""The commits whose harness wrote a field of run.json, by the field's name."""
_OF_TOOLS: Final = frozenset(("schema", "seed", "epoch_ms_at_zero_us"))
"""The fields of which every run.json from the harness or a node has one. The manual asks users to write none."""


def other_release(run_dir: Path, more_dirs: Sequence[Path] = ()) -> str:
    """Return why Amberio's installed specs and models do not fit a run of its nodes, or "" if nothing shows that.

    The result says which release can check the run. Call this function only for a run of Amberio's nodes.
    """
    run, starts, installed = RunFile.read(run_dir), node_starts(run_dir, more_dirs), _installed()
    current = installed.version
    if any(all(start.get("schema") == each for start in starts.values()) for each in installed.earlier if starts):
        return ""
    for path, start in starts.items():
        if isinstance(schema := start.get("schema"), int) and schema != current:
            found = f"{path} has the trace schema {schema}, and this release has {current}"
            if schema > current:
                return f"{run_dir} is from a later release of Amberio: {found}; upgrade Amberio to check it"
            if any(other.get("schema") == current for other in starts.values()):
                return (
                    f"{run_dir} has traces from before and after an upgrade, and no release can check both: {found}. "
                    "Check the earlier release's traces alone, and use continuous verification for the upgraded cluster"
                )
            if schema == 1:
                return _earlier(run_dir, found, _commits_of(run_dir, start))
            return f"{run_dir} is from an earlier release of Amberio: {found}; {install(run)}"
    fields = _fields(run_dir)
    if not starts and not run.release and fields.keys() & _OF_TOOLS and fields.get("system", "amberio") == "amberio":
        return _earlier(run_dir, "its run.json names no release", _commits_of(run_dir, {}))
    return ""


def node_starts(run_dir: Path, more_dirs: Sequence[Path] = ()) -> dict[Path, Mapping[str, object]]:
    """Return the first event of each trace file that begins as the traces of Amberio's nodes do, by its path."""
    folders = (each if is_trace_folder(each) else each / "traces" for each in (run_dir, *more_dirs))
    firsts = {path: first_line(path) for folder in folders for path in sorted(folder.glob("*.ndjson"))}
    return {path: first for path, first in firsts.items() if first.get("event") == "Start" and "cluster_id" in first}


def install(run: RunFile) -> str:
    """Return the advice to check a run with the release that made it."""
    return f"check it with {f'release {run.release}' if run.release else 'the release that wrote it'}"


def _earlier(run_dir: Path, evidence: str, commits: Sequence[str]) -> str:
    which = f"the commit {commits[0]}" if len(commits) == 1 else f"the commit that wrote it ({' or '.join(commits)})"
    return (
        f"{run_dir} is from an earlier release of Amberio, whose specs are not installed: {evidence}. To check it, "
        f"check out {which} of Amberio's repository, and run `make setup` and `.venv/bin/checker verify` there"
    )


def _commits_of(run_dir: Path, start: Mapping[str, object]) -> Sequence[str]:
    """Return the commits that may have written a run that names no release, given the first event of a trace."""
    if "cluster_version" in start:
        return _COMMITS[5:]
    fields, found = _fields(run_dir), _COMMITS
    if "kinds" in fields:  # the full report of a scenario, which has every field that its commit knew
        found = tuple(each for each in found if all((each in by) == (name in fields) for name, by in _WRITERS.items()))
    if isinstance(versions := fields.get("versions"), dict) and "amberio" in versions:
        found = tuple(each for each in found if (each in _COMMITS[:3]) == (versions["amberio"] == "0.1.0"))
    return found or _COMMITS


def _fields(run_dir: Path) -> dict[str, Any]:
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode((run_dir / "run.json").read_bytes(), type=dict[str, Any])
    return {}


def _installed() -> manifests.StartEvent:
    """Return the first event of the traces that the installed specs describe, with their schemas."""
    if (start := manifests.default_start(specs())) is None:
        raise CannotCheck(f"{specs()}: has no default manifest; install Amberio again")
    return start
