"""Reads a run's own record, run.json, and finds the manifest that it names."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, Self

import msgspec

from checker.errors import CannotCheck
from checker.resources import spec_file, specs
from checker.trace import manifest as manifests
from checker.trace.load import Traces, files_in, first_line, select_events
from checker.untrusted import require_regular_files

EARLIER: Final = "earlier"


class RunFile(msgspec.Struct, frozen=True):
    """The part of run.json that the checker reads; a run made by hand may have none.

    `operations` counts the clients' operations by outcome, and `stopped` lists the nodes that ended cleanly when the
    run was over. `unchecked` is what its final checks left out. `manifest` is the path of its manifest. With
    `traces_only`, it need not have the history that the manifest would check. The fields from `scenario` on are only
    shown in reports. A model that needs more reads the file as a subclass.
    """

    id: str = ""
    manifest: str = ""
    traces_only: bool = False
    history_checked_by: str = ""
    """What has checked the responses during the run, in place of the manifest's model. It reports in `problems`."""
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
        """The run.json of a run, or the defaults if it has none. Raises CannotCheck if it is malformed."""
        path = run_dir / "run.json"
        if not path.is_file():
            return cls()
        try:
            return msgspec.json.decode(path.read_bytes(), type=cls)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise CannotCheck(f"{path}: {error}") from error


def manifest_of(run_dir: Path, given: Path | None = None, more_dirs: Sequence[Path] = ()) -> Path:
    """Return the manifest that checks a run, some of whose traces may be in `more_dirs`. Raises CannotCheck.

    The first choice is the manifest that the user has given, and the second is the one that the run names. Next comes
    an installed manifest that recognises the traces, and last the default in ./spec.

    Amberio's own are named as in its repository, `spec/...`, wherever they are installed. If ./spec has a file of the
    same name, a run means Amberio's, and the user means that file.

    A manifest runs code: Python models, jars, and classes next to its modules. So a run only chooses among the user's
    own, in ./spec, and those installed with the checker. The working directory does not count if it is in the run.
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
    """Nodes that ended cleanly, but whose last trace does not show it."""
    last = {file.node: file for file in traces.files}  # files are sorted by incarnation, so the last one wins
    for node in run.stopped:
        if node not in last:
            yield f"{node} ended cleanly, but has no trace"
        elif not last[node].has_stop:
            yield f"{node} ended cleanly, but {last[node].path} has no end: it is incomplete"


def recognised_manifest(run_dir: Path, more_dirs: Sequence[Path]) -> Path | None:
    """Return the installed manifest that fits the nodes' traces, or None if there is none. Raises CannotCheck."""
    require_regular_files(run_dir)
    try:
        paths = [file.path for file in files_in((run_dir, *more_dirs))]
    except CannotCheck:
        if more_dirs:
            raise
        return None  # the run may consist of logs, which only its manifest can find

    def has_any(kinds: set[str]) -> bool:
        return any(any(select_events(path, kinds, object)) for path in paths)

    return manifests.recognise(specs(), first_line(paths[0]), has_any)
