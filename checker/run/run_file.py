"""Reads a run's own record, run.json, and finds the manifest that it names."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, Self

import msgspec

from checker.errors import CannotCheck
from checker.support.resources import spec_file, specs
from checker.support.untrusted import read_json, require_format, require_regular_files
from checker.trace import manifest as manifests
from checker.trace.load import Traces, files_in, first_line, select_events
from checker.verdict import SCHEMA, VERDICT_FILE

RUN_FORMAT: Final = 2
"""The format number of a run's directory, which is the field `schema` of its run.json.

It covers run.json, history.ndjson, the copies of the specs, and the logs that have no number of their own.
"""
EARLIER: Final = "earlier"


class RecordedSpecs(msgspec.Struct, frozen=True):
    """The specs against which a run was recorded.

    Attributes:
        manifest: The manifest's name in `digests`.
        digests: The SHA-256 of each file in hexadecimal, by the file's name in the run's archive of copies.
    """

    manifest: str
    digests: dict[str, str]


class RunFile(msgspec.Struct, frozen=True):
    """The fields that the checker reads from run.json, the harness's summary of a run. The file is optional.

    The fields from `scenario` on describe the run for reports. A consistency model that needs further fields reads the
    file through a subclass.

    Attributes:
        release: The version of Amberio that made the run, or "" if the run does not say.
        specs: The specs against which the run was recorded, or None if the run does not say.
        manifest: The path of the manifest that checks the run.
        traces_only: Whether the run may lack the client history that the manifest would check.
        adequate: Whether the run did all that its scenario demands. If not, `inadequate` has the reasons.
        problems: The errors that the harness found during the run. Any of them refuses the run.
        unchecked: Notes on what the run's final checks left out.
        operations: The number of client operations by outcome.
        stopped: The nodes that shut down cleanly at the end of the run.
    """

    id: str = ""
    release: str = ""
    specs: RecordedSpecs | None = None
    manifest: str = ""
    traces_only: bool = False
    history_checked_by: str = ""
    """The name of whatever checked the clients' responses during the run, or "" if nothing did.

    If a name is set, the manifest's consistency model is skipped, and the findings are in `problems`.
    """
    adequate: bool = True
    inadequate: list[str] = []
    problems: list[str] = []
    unchecked: list[str] = []
    operations: dict[str, int] = {}
    stopped: list[str] = []
    scenario: str = ""
    description: str = ""
    seed: int | None = None
    backend: str = ""
    started_ms: int | None = None
    epoch_ms_at_zero_us: int | None = None
    duration_s: float | None = None
    nodes: list[str] = []
    mutants: list[str] = []
    versions: dict[str, str] = {}

    @classmethod
    def read(cls, run_dir: Path) -> Self:
        """Read a run's run.json, or return the defaults if there is none.

        Raises CannotCheck if the file is malformed, and its subclass Incompatible if it has a newer format.
        """
        path = run_dir / "run.json"
        require_format(path, "schema", RUN_FORMAT)
        return read_json(path, cls) if path.is_file() else cls()


def require_known_formats(run_dir: Path) -> None:
    """Raise Incompatible if a run's directory, or the verdict in it, has a newer format than this release reads."""
    require_format(run_dir / "run.json", "schema", RUN_FORMAT)
    require_format(run_dir / VERDICT_FILE, "schema", SCHEMA)


def manifest_of(run_dir: Path, given: Path | None = None, more_dirs: Sequence[Path] = ()) -> Path:
    """Return the path of the manifest with which to check a run.

    The first choice is the manifest that the user has given, and the second is the one that run.json names. Next comes
    an installed manifest that recognises the traces, and last the default in ./spec.

    Amberio's own manifests are named as in its repository, `spec/...`, wherever they are installed. If ./spec has a
    file of the same name, a name in run.json means Amberio's manifest, whereas `given` means the local file.

    A manifest can run code: Python models, jars, and classes next to its modules. A run may therefore only choose among
    the installed manifests and those in ./spec. The latter do not count if ./spec is inside the run.

    Args:
        given: The manifest that the user has named, if any.
        more_dirs: Further folders with traces of the same run.

    Raises:
        CannotCheck: No manifest can be chosen, the run names an untrusted one, or the run's files are malformed.
    """
    if given is not None:
        is_installed = not given.exists() and given.is_relative_to("spec") and spec_file(given).is_file()
        return spec_file(given) if is_installed else given
    recorded = RunFile.read(run_dir).manifest
    if not recorded and (installed := recognised_manifest(run_dir, more_dirs)):
        return installed
    named = Path(recorded or manifests.find())
    for known in manifests.in_folder(specs()) if recorded else ():
        if named in (known, "spec" / known.relative_to(specs())):
            return named if named.absolute() == known else known
    is_in_run = Path("spec").absolute().is_relative_to(run_dir.resolve())
    for known in () if is_in_run else manifests.in_folder(Path("spec")):
        if known.absolute() == named.absolute():
            return known
    raise CannotCheck(
        f"{run_dir}: its manifest {named} is neither Amberio's nor in ./spec outside the run. A manifest can run code: "
        "name one that you trust with --manifest"
    )


def earlier_parts(run_dir: Path) -> list[Path]:
    """Return the earlier parts of a run, in order. They are run directories themselves: earlier/1, earlier/2 and so on.

    A run has several parts if its system returned to an initial state, for example because all disks were emptied.
    """
    return sorted(filter(Path.is_dir, run_dir.glob(f"{EARLIER}/*")), key=lambda part: (len(part.name), part.name))


def unstopped(run: RunFile, traces: Traces) -> Iterator[str]:
    """Yield a message for each node that shut down cleanly, but whose last trace is missing or has no stop event."""
    last = {file.node: file for file in traces.files}  # files are sorted by incarnation, so the last one wins
    for node in run.stopped:
        if node not in last:
            yield f"{node} ended cleanly, but has no trace"
        elif not last[node].has_stop:
            yield f"{node} ended cleanly, but {last[node].path} has no end: it is incomplete"


def recognised_manifest(run_dir: Path, more_dirs: Sequence[Path], installed: Path | None = None) -> Path | None:
    """Return the installed manifest that fits the nodes' traces, or None if there is none. Raises CannotCheck.

    `installed` is a folder with copies of Amberio's specs, to search instead of the installed ones.
    """
    require_regular_files(run_dir)
    try:
        paths = [file.path for file in files_in((run_dir, *more_dirs))]
    except CannotCheck:
        if more_dirs and not run_dir.is_file():
            raise
        return None  # the run may consist of logs, which only its manifest can find

    def has_any(kinds: set[str]) -> bool:
        return any(any(select_events(path, kinds, object)) for path in paths)

    return manifests.recognise(installed or specs(), first_line(paths[0]), has_any)
