"""The trace events of the checkpoint's publisher, which spec/recovery/checkpoint.toml maps to Checkpoint.tla."""

import hashlib
from collections.abc import Iterable, Sequence

import msgspec

from impl.protocol import site_events as events
from impl.services.recovery.layout import SETTINGS, TABLES_START, CheckpointManifest, Chunk, Section, name_of
from impl.services.recovery.record import CheckpointRecord, Outdated, Published, generations_in
from impl.services.recovery.store import SectionReader, SectionWriter
from impl.tracing.tracer import Tracer


class CheckpointTrace:
    """The emitter of one node's trace events about the checkpoint. Events name chunks, but never their secret keys."""

    def __init__(self, tracer: Tracer) -> None:
        self._tracer = tracer

    def new_exchange(self) -> str:
        """Return a new id that identifies a request to the origin in the trace, or "" if tracing is off."""
        return self._tracer.new_id()

    def read(self, manifest: CheckpointManifest, at_origin: events.Exchange | None, *, is_rewound: bool) -> None:
        """Emit `ReadManifest` for the manifest that this node has read, and from which it will derive the next.

        Args:
            at_origin: The request that read the manifest, or None if the stored object was malformed.
            is_rewound: Whether the origin had an older manifest than the last one published there, of the same series.
        """
        if self._tracer.is_complete:
            sections = tuple(_version(name, section) for name, section in manifest.sections.items())
            self._tracer.emit(
                events.ReadManifest(*_series(manifest), manifest.sequence, sections, is_rewound, at_origin)
            )

    def take(self, manifest: CheckpointManifest, base: SectionReader) -> None:
        """Emit `TakeSection`: the registers are about to be read for the next version of the section `base`."""
        if self._tracer.is_complete:
            chunks = _chunks(base.chunks().values())
            self._tracer.emit(events.TakeSection(*_series(manifest), _version(base.name, base.section), chunks))

    def upload(self, manifest: CheckpointManifest, writer: SectionWriter, section: Section) -> None:
        """Emit `UploadSection` for a finished section, with the chunks that it needs and those that were uploaded."""
        if self._tracer.is_complete:
            registers = (*section.registers, *(each for page in section.pages for each in writer.pages[page]))
            named = _chunks((*section.pages, *(each.body for each in registers if isinstance(each.body, Chunk))))
            uploaded = _numbered(key.removeprefix(writer.base.prefix) for key in writer.uploaded)
            version = _version(writer.base.name, section)
            generations = tuple(generations_in(registers, manifest.epoch).items())
            prefix = writer.base.store.prefix + writer.base.prefix
            self._tracer.emit(events.UploadSection(*_series(manifest), version, named, uploaded, prefix, generations))

    def publish(self, old: CheckpointManifest, new: CheckpointManifest, at_origin: events.Exchange) -> None:
        """Emit `PublishManifest`: the origin has replaced the manifest `old` with `new`."""
        if self._tracer.is_complete:
            changes = tuple(
                (_version(name, old.section(name)), _version(name, new.section(name)))
                for name in old.sections | new.sections
                if old.section(name) != new.section(name)
            )
            self._tracer.emit(events.PublishManifest(*_series(new), new.sequence, changes, at_origin))

    def note(self, manifest: CheckpointManifest, generations: dict[str, int]) -> None:
        """Emit `NoteManifest`: the cluster is about to rely on this manifest, whose settings have `generations`."""
        if self._tracer.is_complete:
            settings, listed = _version(SETTINGS, manifest.section(SETTINGS)), tuple(generations.items())
            self._tracer.emit(events.NoteManifest(*_series(manifest), manifest.sequence, settings, listed))

    def rely(self, record: CheckpointRecord, path: str, generation: int) -> None:
        """Emit `RelyOnSettings` for a register, unless a release without such events has noted the settings."""
        noted: tuple[Published | Outdated, ...] = (record.published, *record.outdated)
        if self._tracer.is_complete and all(each.series or not each.generations for each in noted):
            series = _series_at(record.published.series, record.home.origin_id if record.home else "")
            self._tracer.emit(events.RelyOnSettings(*series, path, generation, record.saved_generations(path)[0]))

    def scan(self, name: str, digest: str) -> None:
        """Emit `ScanTables` with the digest of a section's registers, if that section holds a bucket's tables."""
        if name.startswith(TABLES_START):
            self._tracer.emit(events.ScanTables(name, digest))

    def origin(self, kind: type[events.LeaveOrigin | events.AbandonOrigin], origin_id: str) -> None:
        """Emit an event that only names an origin."""
        self._tracer.emit(kind(origin_id))

    def vacate(self, origin_id: str, at_origin: events.Exchange | None) -> None:
        """Emit `VacateOrigin`. `at_origin` is the write of the pointer, or None if no pointer was left."""
        self._tracer.emit(events.VacateOrigin(origin_id, at_origin))

    def series(self, kind: type[events.ListSeries | events.DeleteSeries], origin_id: str, keys: Iterable[str]) -> None:
        """Emit an event for each series to which one of these keys of chunks belongs."""
        if self._tracer.is_complete:
            for series in sorted({key.partition("-")[0] + "-" for key in keys}):
                self._tracer.emit(kind(*_series_at(series, origin_id)))

    def collect(self, manifest: CheckpointManifest, readers: Iterable[SectionReader], garbage: Sequence[str]) -> None:
        """Emit `CollectChunks` for all keys in `garbage` that are of the manifest's series, one event for each section.

        A section without a reader is named by the prefix of its keys, and has the number 0. The keys of other series
        are reported with `DeleteSeries`.
        """
        if self._tracer.is_complete:
            others = (key for key in garbage if not key.startswith(manifest.series))
            self.series(events.DeleteSeries, manifest.home.origin_id, others)
            known = {one.prefix: (_version(one.name, one.section), _chunks(one.chunks().values())) for one in readers}
            deleted: dict[str, list[str]] = {prefix: [] for prefix in known}
            for key in (key for key in garbage if key.startswith(manifest.series)):
                section, _, name = key.removeprefix(manifest.series).partition("-")
                deleted.setdefault(f"{manifest.series}{section}-", []).append(name)
            for prefix, names in deleted.items():
                version, named = known.get(prefix, (_version(prefix, Section()), ()))
                self._tracer.emit(events.CollectChunks(*_series(manifest), version, named, _numbered(names)))


def _series(manifest: CheckpointManifest) -> tuple[str, str]:
    return _series_at(manifest.series, manifest.home.origin_id)


def _series_at(series: str, origin_id: str) -> tuple[str, str]:
    """Return the fields `origin` and `checkpoint` of an event."""
    return origin_id, f"{series} at {origin_id}"


def _version(name: str, section: Section) -> events.SectionVersion:
    content = hashlib.sha256(msgspec.msgpack.encode(section)).hexdigest()[:16]
    return events.SectionVersion(name, section.number, content, section.digest)


def _chunks(chunks: Iterable[Chunk]) -> events.Chunks:
    return _numbered(map(name_of, chunks))


def _numbered(names: Iterable[str]) -> events.Chunks:
    """Return sorted (section number, short hash) pairs for chunk names from `name_of`. Other names are ignored."""
    parts = (name.partition("-") for name in names)
    return tuple(sorted({(int(number), digest[:12]) for number, _, digest in parts if number.isdecimal()}))
