"""The trace events of the checkpoint's publisher, which spec/recovery/checkpoint.toml maps to Checkpoint.tla."""

import hashlib
from collections.abc import Iterable

import msgspec

from impl.protocol import site_events as events
from impl.services.recovery.layout import SETTINGS, Chunk, Home, Manifest, Section, name_of
from impl.services.recovery.record import CheckpointRecord, generations_in
from impl.services.recovery.store import SectionReader, SectionWriter
from impl.tracing.tracer import Tracer


class CheckpointTrace:
    """The emitter of one node's trace events about the checkpoint. Events name chunks, but never their secret keys."""

    def __init__(self, tracer: Tracer) -> None:
        self._tracer = tracer

    def new_exchange(self) -> str:
        """Return a new id that identifies a request to the origin in the trace, or "" if tracing is off."""
        return self._tracer.new_id()

    def read(self, manifest: Manifest, at_origin: events.Exchange | None, *, is_rewound: bool) -> None:
        """Emit `ReadManifest` for the manifest that this node has read, and from which it will derive the next.

        Args:
            at_origin: The request that read the manifest, or None if the stored object was malformed.
            is_rewound: Whether the origin had an older manifest than the last one published there, of the same series.
        """
        if self._tracer.is_complete:
            sections = tuple(_version(name, section) for name, section in manifest.sections.items())
            self._tracer.emit(
                events.ReadManifest(_series(manifest), manifest.sequence, sections, is_rewound, at_origin)
            )

    def take(self, manifest: Manifest, base: SectionReader) -> None:
        """Emit `TakeSection`: the registers are about to be read for the next version of the section `base`."""
        if self._tracer.is_complete:
            chunks = _chunks(base.chunks().values())
            self._tracer.emit(events.TakeSection(_series(manifest), _version(base.name, base.section), chunks))

    def upload(self, manifest: Manifest, writer: SectionWriter, section: Section) -> None:
        """Emit `UploadSection` for a finished section, with the chunks that it needs and those that were uploaded."""
        if self._tracer.is_complete:
            registers = (*section.registers, *(each for page in section.pages for each in writer.pages[page]))
            named = _chunks((*section.pages, *(each.body for each in registers if isinstance(each.body, Chunk))))
            uploaded = _numbered(key.removeprefix(writer.base.prefix) for key in writer.uploaded)
            version = _version(writer.base.name, section)
            generations = tuple(generations_in(registers, manifest.epoch).items())
            prefix = writer.base.store.prefix + writer.base.prefix
            self._tracer.emit(events.UploadSection(_series(manifest), version, named, uploaded, prefix, generations))

    def publish(self, old: Manifest, new: Manifest, at_origin: events.Exchange) -> None:
        """Emit `PublishManifest`: the origin has replaced the manifest `old` with `new`."""
        if self._tracer.is_complete:
            changes = tuple(
                (_version(name, old.section(name)), _version(name, new.section(name)))
                for name in old.sections | new.sections
                if old.section(name) != new.section(name)
            )
            self._tracer.emit(events.PublishManifest(_series(new), new.sequence, changes, at_origin))

    def note(self, manifest: Manifest, generations: dict[str, int]) -> None:
        """Emit `NoteManifest`: the cluster is about to rely on this manifest, whose settings have `generations`."""
        if self._tracer.is_complete:
            settings, listed = _version(SETTINGS, manifest.section(SETTINGS)), tuple(generations.items())
            self._tracer.emit(events.NoteManifest(_series(manifest), manifest.sequence, settings, listed))

    def rely(self, record: CheckpointRecord, path: str, generation: int) -> None:
        """Emit `RelyOnSettings` for a register, once for the current checkpoint and once for each outdated one."""
        if self._tracer.is_complete:
            checkpoints = (record.published.series, record.home), *((old.series, old.home) for old in record.outdated)
            for (series, home), saved in zip(checkpoints, record.saved_generations(path), strict=True):
                if series or not saved:  # otherwise a release that records no series has noted the settings
                    self._tracer.emit(events.RelyOnSettings(_series_at(series, home), path, generation, saved))

    def collect(self, manifest: Manifest, readers: Iterable[SectionReader], garbage: Iterable[str]) -> None:
        """Emit `CollectChunks` for all keys in `garbage` that are of the manifest's series, one event for each section.

        A section without a reader is named by the prefix of its keys, and has the number 0.
        """
        if self._tracer.is_complete:
            known = {one.prefix: (_version(one.name, one.section), _chunks(one.chunks().values())) for one in readers}
            deleted: dict[str, list[str]] = {prefix: [] for prefix in known}
            for key in (key for key in garbage if key.startswith(manifest.series)):
                section, _, name = key.removeprefix(manifest.series).partition("-")
                deleted.setdefault(f"{manifest.series}{section}-", []).append(name)
            for prefix, names in deleted.items():
                version, named = known.get(prefix, (_version(prefix, Section()), ()))
                self._tracer.emit(events.CollectChunks(_series(manifest), version, named, _numbered(names)))


def _series(manifest: Manifest) -> str:
    return _series_at(manifest.series, manifest.home)


def _series_at(series: str, home: Home | None) -> str:
    return f"{series} at {home.origin_id if home else 'no origin'}"


def _version(name: str, section: Section) -> events.SectionVersion:
    return events.SectionVersion(name, section.number, hashlib.sha256(msgspec.msgpack.encode(section)).hexdigest()[:16])


def _chunks(chunks: Iterable[Chunk]) -> events.Chunks:
    return _numbered(map(name_of, chunks))


def _numbered(names: Iterable[str]) -> events.Chunks:
    """Return sorted (section number, short hash) pairs for chunk names from `name_of`. Other names are ignored."""
    parts = (name.partition("-") for name in names)
    return tuple(sorted({(int(number), digest[:12]) for number, _, digest in parts if number.isdecimal()}))
