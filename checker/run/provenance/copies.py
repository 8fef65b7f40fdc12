"""Records in a run the release that made it, and the digests and copies of its specs. Also unpacks those copies.

The digests are in run.json, and the copies are in one archive beside it. A process builds that archive only once for
each state of the specs, so recording costs a run one small file.

The copies come with the run and can contain code. Nothing here executes them, and only a user's request may lead to a
call of `unpacked`.
"""

import hashlib
import io
import os
import re
import tempfile
import zipfile
import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import Final

import msgspec

from checker.errors import CannotCheck, Incompatible
from checker.run.run_file import RUN_FORMAT, RecordedSpecs
from checker.support.resources import release, spec_file, specs
from checker.support.untrusted import replace_file
from checker.tla.libraries import dependencies, module_texts
from checker.trace import manifest as manifests
from checker.trace.manifest import Manifest

COPIES_FILE: Final = "specs.zip"
COPIES_BYTES_MAX: Final = 256 * 2**20
"""The maximum total size of the unpacked copies. Libraries of modules may be jars of several megabytes."""
_CACHED_MAX: Final = 32


@dataclass(frozen=True)
class Snapshot:
    """The content of all files on which a manifest's verdicts depend.

    Attributes:
        manifest: The name of the manifest among `files`.
        files: The content of each file, by its path relative to the closest folder that has them all.
    """

    manifest: str
    files: Mapping[str, bytes]

    @cached_property
    def record(self) -> RecordedSpecs:
        """The digests of the files, as run.json has them."""
        return RecordedSpecs(self.manifest, {name: _digest(content) for name, content in self.files.items()})

    @cached_property
    def archive(self) -> bytes:
        """The files as a ZIP archive. Its bytes depend only on their names and contents."""
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w") as archive:
            for name, content in self.files.items():
                archive.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED)
        return buffer.getvalue()

    def differences(self, recorded: RecordedSpecs) -> list[str]:
        """Return the sorted names of the files that differ from the recorded ones, wherever their folders are."""

        def by_name(record: RecordedSpecs) -> dict[tuple[str, str], str]:
            return {(PurePosixPath(name).name, digest): name for name, digest in record.digests.items()}

        then, now = by_name(recorded), by_name(self.record)
        return sorted({(then | now)[each] for each in then.keys() ^ now.keys()})


_Stamps = dict[Path, tuple[int, int, int] | None]
_snapshots: dict[tuple[Path, tuple[Path, ...]], tuple[_Stamps, Snapshot]] = {}


def snapshot_of(file: Path, libraries: Sequence[Path] = ()) -> Snapshot:
    """Return the current content of a manifest, and of the manifests, modules, configurations and code that it uses.

    The files are read again only if one of them, or one of their folders, has changed since the last call.

    Raises:
        CannotCheck: The manifest is invalid, or a file cannot be read.
    """
    key = file.parent.resolve() / file.name, tuple(each.absolute() for each in libraries)
    if (cached := _snapshots.get(key)) and all(_stamp(path) == stamp for path, stamp in cached[0].items()):
        return cached[1]
    family = list(_family(manifests.read(*key)))
    files = {path for each in family for path in _files(each) if path.is_file()}
    folders = {path for each in family for path in each.search_path if path.is_dir()}
    stamps = {path: _stamp(path) for path in files | folders}
    root = Path(os.path.commonpath([os.path.normpath(each) for each in (*folders, *(path.parent for path in files))]))
    root = specs() if root.is_relative_to(specs()) else root
    try:
        contents = {_name(path, root): path.read_bytes() for path in files}
    except OSError as error:
        raise CannotCheck(f"{error.filename}: cannot be read ({error.strerror}), but {file} needs it") from error
    if len(_snapshots) >= _CACHED_MAX:
        _snapshots.clear()
    _snapshots[key] = stamps, (snapshot := Snapshot(_name(key[0], root), dict(sorted(contents.items()))))
    return snapshot


def write_run_file(run_dir: Path, fields: object, manifest: Path | None = None) -> None:
    """Write a run's run.json with its format number, this release and the digests of its specs, and copy the specs.

    If the manifest is invalid, the run is written without specs, and the check of the run reports the error.

    Args:
        fields: The other fields of run.json, as a mapping or a `msgspec.Struct`.
        manifest: The manifest that checks the run. None means Amberio's manifest that `fields` names, if there is one.

    Raises:
        OSError: A file cannot be written.
    """
    described = msgspec.to_builtins(fields) | {"schema": RUN_FORMAT, "release": release(), "specs": None}
    if manifest is None and described.get("manifest"):
        manifest = spec_file(described["manifest"])
    with suppress(CannotCheck):
        if manifest is not None:
            snapshot = snapshot_of(manifest)
            replace_file(run_dir / COPIES_FILE, snapshot.archive)
            described["specs"] = snapshot.record
    new = run_dir / "run.json.new"
    replace_file(new, msgspec.json.format(msgspec.json.encode(described), indent=2) + b"\n")
    new.replace(run_dir / "run.json")


@contextmanager
def unpacked(run_dir: Path, recorded: RecordedSpecs) -> Iterator[Path]:
    """Yield a temporary folder with a run's copies of its specs. It has only the files that have their digests.

    Raises:
        Incompatible: A copy is missing or altered, or the record or the manifest names a path outside the copies.
    """
    with tempfile.TemporaryDirectory(prefix="checker-specs-") as temporary:
        root, file = Path(temporary).resolve(), run_dir / COPIES_FILE
        try:
            for name, content in _read_copies(file, recorded):
                (root / name).parent.mkdir(parents=True, exist_ok=True)
                (root / name).write_bytes(content)
            _require_closed(root, recorded.manifest)
        except (CannotCheck, OSError, ValueError, RuntimeError, EOFError, zipfile.BadZipFile, zlib.error) as error:
            raise Incompatible(
                f"{file}: cannot be used: {error}; get the specs elsewhere, and name them with --manifest"
            ) from error
        yield root


def _read_copies(file: Path, recorded: RecordedSpecs) -> Iterator[tuple[str, bytes]]:
    """Yield the name and content of each recorded file. Raises ValueError unless the archive has it unaltered."""
    if not file.is_file():
        raise ValueError("it is missing, or is not a regular file")
    if recorded.manifest not in recorded.digests:
        raise ValueError(f"run.json has no digest of the manifest {recorded.manifest!r}")
    left_bytes = COPIES_BYTES_MAX
    with zipfile.ZipFile(file) as archive:
        names = set(archive.namelist())
        for name, digest in recorded.digests.items():
            if Path(name).is_absolute() or ".." in Path(name).parts:
                raise ValueError(f"run.json names {name!r}, which is outside the copies")
            if name not in names:
                raise ValueError(f"it lacks {name}")
            with archive.open(name) as opened:
                content = opened.read(left_bytes + 1)
            if (left_bytes := left_bytes - len(content)) < 0:
                raise ValueError(f"its files have more than {COPIES_BYTES_MAX:,} bytes")
            if _digest(content) != digest:
                raise ValueError(f"{name} does not have the digest that run.json records")
            yield name, content


def _require_closed(root: Path, name: str) -> None:
    """Raise ValueError if a manifest in `root` would use anything outside, and create the folders that it searches."""

    def inside(path: Path) -> Path:
        if not (normal := Path(os.path.normpath(path))).is_relative_to(root):
            raise ValueError(f"its manifest uses {normal}, which is outside the copies")
        return normal

    for each in _family(manifests.read(root / name)):
        for library in map(inside, each.search_path):
            if not library.exists():  # no module of it was needed
                library.mkdir(parents=True)
        for path in _files(each):
            inside(path)


def _family(manifest: Manifest) -> Iterator[Manifest]:
    """Yield a manifest, and all others that may check a run together with it."""
    yield manifest
    if manifest.history and manifest.history.endswith(".toml"):
        yield manifests.read(manifest.path.parent / manifest.history)
    for other in manifest.also:
        yield from _family(other)
        # Beside a log, the nodes' traces may need the manifest that extends this one (`_for_node_traces` in verify.py).
        if manifest.log and not other.log and other.path.resolve().is_relative_to(specs()):
            for file in manifests.in_folder(specs()):
                if manifests.extends(file, other.path):
                    yield from _family(manifests.read(file))


def _files(manifest: Manifest) -> Iterator[Path]:
    """Yield the files that one manifest may read, apart from those of `also`. Some of them may not exist."""
    folder = manifest.path.parent
    yield manifest.path
    if base := manifests.base_of(manifest.path):
        yield base
    texts, spec = module_texts(manifest.search_path), manifest.spec
    roots = [manifest.trace_module, *filter(None, [manifest.explore])]
    yield from (manifest.file(f"{root}.cfg") for root in roots)
    roots += [spec.module, *re.findall(r"\bINSTANCE\s+(\w+)", spec.definitions)] if spec else []
    yield from (manifest.file(f"{module}.tla") for root in roots for module in dependencies(texts, root))
    yield from filter(None, [manifest.spec_config])
    yield from (folder / each.model for each in manifest.refines if each.model)
    if manifest.history and manifest.history.endswith(".py"):
        yield folder / manifest.history
    if manifest.log and manifest.log.convert:
        yield folder / manifest.log.convert
    for library in manifest.search_path:
        yield from library.glob("*.class") if library.is_dir() else [library]


def _name(path: Path, root: Path) -> str:
    return Path(os.path.normpath(path)).relative_to(root).as_posix()


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def _stamp(path: Path) -> tuple[int, int, int] | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_ctime_ns
