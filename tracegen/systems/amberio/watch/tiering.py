"""The actions of Tiering.tla for nodes and their origin, as TieringTrace.tla replays them."""

from typing import NamedTuple

from checker.trace.pack import Record
from tracegen.systems.amberio.watch.register import Action, Register


class Probed(NamedTuple):
    """The result of a Probe: the head that was read, the object found in the origin, and what was on record then."""

    generation: int
    deleted: bool
    etag: str | None
    found_present: bool
    found_generation: int
    found_etag: str | None
    record: int

    @property
    def shows(self) -> int:
        if self.found_present:
            return self.found_generation
        return self.generation if self.deleted else 0


NO_PROBE = Probed(0, False, None, False, 0, None, 0)


class Tiering:
    """The variables of Tiering.tla for one path, and its actions, which return the rule that is broken, or ""."""

    def __init__(self, register: Register) -> None:
        self._register = register
        self.probed: dict[str, Probed] = {}
        self.shipping: dict[str, int] = {}
        self.knows: dict[str, int] = {}
        self.record: dict[str, tuple[int, bool]] = {}
        """node -> (shipped, finalized)"""
        self.sent: set[int] = set()
        self.admitted: set[str] = set()
        self.recorded: set[tuple[int, bool]] = set()

    def forget_all(self, node: str) -> None:
        """The node has lost its disk, and with it its record of the origin (ForgetAll)."""
        for known in (self.probed, self.shipping, self.knows, self.record):
            known.pop(node, None)

    def actions(self) -> dict[str, Action]:
        return {
            "Restart": self.restart,
            "RestartWithoutDisk": self.forget,
            "Collect": self.collect,
            "Probe": self.probe,
            "Admit": self.admit,
            "Stage": self.stage,
            "Ship": self.ship,
            "Shipped": self.shipped,
            "Confirm": self.confirm,
            "Finalize": self.finalize,
            "Invalidate": self.invalidate,
            "Evict": self.evict,
            "Respond": self.respond,
        }

    def restart(self, event: Record) -> str:
        if wrong := self._register.restart(event):
            return wrong
        archived, finalized = self._record(event.node)
        if event.archived != archived:
            return f"Restart_archived(e) = archived[..]: {event.archived} is not {archived}"
        if event.finalized != finalized:
            return f"Restart_finalized(e) = finalized[..]: {event.finalized} is not {finalized}"
        return self.forget(event)

    def forget(self, event: Record) -> str:
        """The node has restarted, and has only what is on its disks."""
        for known in (self._register.reply, self.probed, self.shipping, self.knows):
            known.pop(event.node, None)
        return ""

    def collect(self, event: Record) -> str:
        is_vacant = not self._register.head_of(event.node).recent
        if wrong := self._other_record(event) or self._register.collect(event):
            return wrong
        archived, finalized = self._record(event.node)
        if is_vacant or not event.is_tiered:
            self.lose_record(event.node)
            return ""
        if not archived:
            return "archived[n] = 0 => (generation = 0 \\/ ~isTiered)"
        if archived and not archived >= event.was_generation:
            return "archived[n] > 0 => archived[n] >= generation"
        if archived and not finalized:
            return "archived[n] > 0 => (generation = 0 \\/ finalized[n])"
        self.record[event.node] = (0, False)
        return ""

    def lose_record(self, node: str) -> None:
        """The node has lost its record of the origin with the register (LoseRecord)."""
        self.record[node] = (0, False)

    def probe(self, event: Record) -> str:
        if event.accepted not in self._register.proposed:
            return "Probe_accepted(e) \\in DOMAIN proposed"
        generation, deleted, etag = self._register.proposed[event.accepted][0][:3]
        if event.generation != generation:
            return f"Probe_generation(e) = HeadProbed(..).generation: {event.generation} is not {generation}"
        if event.deleted != deleted:
            return f"Probe_deleted(e) = HeadProbed(..).deleted: {event.deleted} is not {deleted}"
        if not generation:
            return "head.generation > 0"
        if event.found_present != (event.found_etag is not None):
            return "found.present = (found.etag # 0)"
        if event.found_generation and not event.found_present:
            return "found.generation > 0 => found.present"
        if event.found_generation and event.found_generation not in self.sent:
            return "found.generation > 0 => found.generation \\in sent"
        found = event.found_present, event.found_generation, event.found_etag
        probed = Probed(generation, deleted, etag, *found, self._record(event.node)[0])
        self.probed[event.node] = probed
        self.shipping[event.node] = 0
        self.knows[event.node] = probed.shows
        return ""

    def admit(self, event: Record) -> str:
        self.admitted.add(event.etag)
        return ""

    def stage(self, event: Record) -> str:
        self.sent.add(event.generation)
        return ""

    def ship(self, event: Record) -> str:
        probed = self.probed.get(event.node, NO_PROBE)
        shipped_head = event.generation, event.deleted, event.etag, event.found_present, event.found_generation
        if shipped_head != probed[:5]:
            return f"Ship_generation, _deleted, _etag, _found_present, _found_generation(e) = probed[..]: {probed[:5]}"
        if not probed.generation > probed.found_generation:
            return "probed[n].head.generation > probed[n].found.generation"
        if probed.deleted and not probed.found_present:
            return "probed[n].head.deleted => probed[n].found.present"
        if probed.found_present and not probed.found_generation and probed.found_etag not in self.admitted:
            return "~IsConflict(probed[n].found)"
        wanted = ("etag_is", probed.found_etag) if probed.found_present else ("absent", None)
        if (event.condition, event.condition_etag) != wanted:
            return "condition = Unchanged(probed[n].found)"
        if 2 * event.waited_ms > event.request_lifetime_ms:
            return f"inTime: {event.waited_ms} of {event.request_lifetime_ms} ms"
        self.shipping[event.node] = probed.generation
        if not probed.deleted:
            self.sent.add(probed.generation)
        del self.probed[event.node]
        return ""

    def shipped(self, event: Record) -> str:
        if not event.generation:
            return "generation > 0"
        if event.generation != self.shipping.get(event.node, 0):
            return "generation = shipping[n]"
        self.shipping[event.node] = 0
        self.knows[event.node] = event.generation
        return ""

    def confirm(self, event: Record) -> str:
        if wrong := self._other_record(event):
            return wrong
        new, old = (event.generation, event.is_finalized), self._record(event.node)
        if event.by == "learned":
            if new not in self.recorded:
                return 'by = "learned" => [generation |-> generation, finalized |-> isFinalized] \\in recorded'
        elif event.generation != self.knows.get(event.node, 0):
            return 'by # "learned" => generation = knows[n]'
        elif event.is_finalized != self._claims_first(event.generation, event.is_finalized):
            return 'by # "learned" => isFinalized = isFirst'
        if not new > old:
            return "generation > archived[n] \\/ (generation = archived[n] /\\ isFinalized /\\ ~finalized[n])"
        self.record[event.node] = new
        self.recorded.add(new)
        return ""

    def finalize(self, event: Record) -> str:
        if wrong := self._other_record(event):
            return wrong
        archived, finalized = self._record(event.node)
        probed = self.probed.get(event.node, NO_PROBE)
        if event.waited_ms < event.request_lifetime_ms:
            return f"waited: {event.waited_ms} of {event.request_lifetime_ms} ms"
        if not event.generation:
            return "generation > 0"
        if event.generation != archived:
            return "generation = archived[n]"
        if finalized:
            return "~finalized[n]"
        if probed.shows != event.generation:
            return "Shows(probed[n]) = generation"
        if probed.record != event.generation:
            return "probed[n].record = generation"
        self.record[event.node] = (archived, True)
        self.recorded.add((archived, True))
        return ""

    def invalidate(self, event: Record) -> str:
        if wrong := self._other_record(event):
            return wrong
        probed = self.probed.get(event.node)
        if probed is None:
            return "probed[n] # NoProbe"
        if not probed.shows < self._record(event.node)[0]:
            return "Shows(probed[n]) < archived[n]"
        self.record[event.node] = (0, False)
        return ""

    def evict(self, event: Record) -> str:
        if wrong := self._other_record(event):
            return wrong
        generation, _, _, versions, *_ = self._register.head_of(event.node)
        if event.was_generation != generation:
            return "Evict_was_generation(e) = head[..].generation"
        if event.generation != generation:
            return "Evict_generation(e) = head[..].generation"
        if versions and versions[-1] != 0:
            return "Current(head[..]).id = NullVersion"
        archived, finalized = self._record(event.node)
        if not archived >= generation:
            return "archived[n] >= generation"
        if event.has_returned and not finalized:
            return "hasReturned => finalized[n]"
        return "~isUploading" if event.is_uploading else ""

    def respond(self, event: Record) -> str:
        return "" if self.knows.get(event.node, 0) >= event.generation else "knows[n] >= generation"

    def _claims_first(self, generation: int, is_finalized: bool) -> bool:
        if generation == 1 or not is_finalized or generation not in self.sent:
            return generation == 1
        follows_deletion = any(each[0][:2] == (generation - 1, True) for each in self._register.proposed.values())
        return follows_deletion or all(recorded != generation - 1 for recorded, _ in self.recorded)

    def _record(self, node: str) -> tuple[int, bool]:
        return self.record.get(node, (0, False))

    def _other_record(self, event: Record) -> str:
        archived, finalized = self._record(event.node)
        if event.was_archived != archived:
            return f"was_archived(e) = archived[..]: {event.was_archived} is not {archived}"
        if event.was_finalized != finalized:
            return f"was_finalized(e) = finalized[..]: {event.was_finalized} is not {finalized}"
        return ""
