"""Decides which specs check a run, so that no run is refused because the specs have changed since it was made."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck, Incompatible
from checker.run.provenance.copies import COPIES_FILE, snapshot_of, unpacked, write_run_file
from checker.run.provenance.releases import install, node_starts, other_release
from checker.run.run_file import RecordedSpecs, RunFile, manifest_of, require_known_formats
from checker.support.resources import release, specs
from checker.support.untrusted import read_json
from checker.trace import manifest as manifests

NAMED_MAX: Final = 3
"""The number of differing files that a message names."""


class WhichSpecs(StrEnum):
    """A user's request for the specs with which to check a run."""

    CURRENT = "current"
    """The manifest as it is now, even if the run was recorded against another version of it."""
    RECORDED = "recorded"
    """The run's own copies, which can contain code."""


@dataclass(frozen=True)
class ChosenSpecs:
    """The specs that check a run.

    Attributes:
        manifest: The path of the manifest.
        installed: The folder that has Amberio's own manifests, or their copies.
        notes: The limits that the choice puts on the verdict.
    """

    manifest: Path
    installed: Path
    notes: tuple[str, ...] = ()


@contextmanager
def chosen_specs(
    run_dir: Path,
    given: Path | None = None,
    which: WhichSpecs | None = None,
    more_dirs: Sequence[Path] = (),
    libraries: Sequence[Path] = (),
) -> Iterator[ChosenSpecs]:
    """Yield the specs with which to check a run. Copies that were unpacked for this are deleted afterwards.

    Without a request, the run's manifest is used only if its files have the digests that the run has recorded, if any.
    Each of `given`, `libraries` and `WhichSpecs.CURRENT` is a request to use specs as they are now.

    Raises:
        Incompatible: The run is of another release, or its specs are not at hand. The message says how to get them.
        CannotCheck: No manifest can be chosen, or the manifest or the run's files are malformed.
    """
    require_known_formats(run_dir)
    run = RunFile.read(run_dir)
    if which is WhichSpecs.RECORDED:
        if given or libraries:
            raise Incompatible("--specs recorded uses only the run's copies; leave out --manifest and --library")
        if run.specs is None:
            require_this_release(run_dir, more_dirs)
            raise Incompatible(f"{run_dir}: has no copies of its specs; name them with --manifest")
        with unpacked(run_dir, run.specs) as root:
            yield ChosenSpecs(root / run.specs.manifest, root, (f"the specs are the run's own copies, {COPIES_FILE}",))
        return
    is_requested = bool(given or which or libraries)
    try:
        file = current_manifest(run_dir, given, more_dirs)
        differences = _differences(run.specs, file, libraries)
    except CannotCheck as error:
        if run.specs is None or is_requested:
            raise
        raise Incompatible(f"{error}. {_use_copies(run_dir)}") from error
    if differences and not is_requested:
        other = "" if run.release == release() else f"; or {install(run)}"
        raise Incompatible(
            f"{run_dir} was recorded against other specs than {file}: they differ in {differences}. "
            f"{_use_copies(run_dir)}{other}. To check it against today's specs, add --specs current"
        )
    note = f"the specs are not those that the run was recorded against: they differ in {differences}"
    yield ChosenSpecs(file, specs(), (note,) if differences else ())


def current_manifest(run_dir: Path, given: Path | None = None, more_dirs: Sequence[Path] = ()) -> Path:
    """Return the path of a run's manifest as `manifest_of` does, without comparing it with the recorded digests.

    Raises:
        Incompatible: The run has a newer format, or the manifest is Amberio's and the run is of another release.
        CannotCheck: As for `manifest_of`.
    """
    require_known_formats(run_dir)
    try:
        file = manifest_of(run_dir, given, more_dirs)
    except CannotCheck:  # an earlier release may have had its manifest elsewhere
        require_this_release(run_dir, more_dirs)
        raise
    if file.resolve().is_relative_to(specs()) and (reason := other_release(run_dir, more_dirs)):
        raise Incompatible(reason)
    return file


def record_specs(run_dir: Path, given: Path | None = None) -> None:
    """Add this release and the current specs to a run's run.json, unless the run has recorded its specs already.

    Raises:
        Incompatible: The run is of another release.
        CannotCheck: The run has no run.json, or no valid manifest can be chosen.
        OSError: A file cannot be written.
    """
    if not (run_dir / "run.json").is_file():
        raise CannotCheck(f"{run_dir}: has no run.json, in which --record would write; create one")
    require_known_formats(run_dir)
    if RunFile.read(run_dir).specs is None:
        manifests.read(file := current_manifest(run_dir, given))
        write_run_file(run_dir, read_json(run_dir / "run.json", dict[str, object]), file)


def require_this_release(run_dir: Path, more_dirs: Sequence[Path] = ()) -> None:
    """Raise Incompatible if a run has the traces of Amberio's nodes, and another release wrote them."""
    with suppress(OSError):
        if node_starts(run_dir, more_dirs) and (reason := other_release(run_dir, more_dirs)):
            raise Incompatible(reason)


def _differences(recorded: RecordedSpecs | None, file: Path, libraries: Sequence[Path]) -> str:
    """Return the names of the files in which a manifest's specs differ from the recorded ones, or "" if none does."""
    names = snapshot_of(file, libraries).differences(recorded) if recorded else []
    return ", ".join(names[:NAMED_MAX]) + (f" and {len(names) - NAMED_MAX} more" if names[NAMED_MAX:] else "")


def _use_copies(run_dir: Path) -> str:
    return f"To use its copies in {run_dir / COPIES_FILE}, which can run code, add --specs recorded if you trust them"
