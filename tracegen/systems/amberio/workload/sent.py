"""A write that a client has sent, what is known of its outcome, and its line in the history."""

from dataclasses import dataclass
from typing import Final

from checker.history.amberio.operations import ObjectOperation
from checker.operations import Outcome
from tracegen.systems.amberio.workload.api import Api
from tracegen.systems.amberio.workload.asked import Write
from tracegen.systems.amberio.workload.named import request_id
from tracegen.systems.amberio.workload.shapes import Result

MAKES_VERSION: Final = ("put", "copy", "mark")
"""Operations that make a version, or replace the null version."""


@dataclass(frozen=True)
class SentWrite:
    """A write that was sent to the nodes `tried`, in order, with the last of their answers (None: there was none).

    `is_known`: that answer is the outcome of the write, and no earlier attempt can still change it.
    """

    write: Write
    tried: tuple[str, ...]
    answer: Result | None
    is_known: bool

    @property
    def known(self) -> Result | None:
        return self.answer if self.is_known else None

    @property
    def outcome(self) -> Outcome:
        return self.known.outcome if self.known is not None else "unknown"

    def operation(
        self, client: str, op: int, write_id: str, invoke_us: int, return_us: int | None, api: Api
    ) -> ObjectOperation:
        """The line in the history; `write_id` is the id of the write that had this effect."""
        write, response, known = self.write, self.answer, self.known
        named = write.version or write.source_version
        return ObjectOperation(
            client=client,
            op=op,
            request=request_id(client, op),
            kind=write.kind,
            path=write.path,
            node=self.tried[-1],
            invoke_us=invoke_us,
            return_us=return_us,
            outcome=self.outcome,
            status=(response.status or None) if response else None,
            write_id=write_id,
            condition=write.condition.kind,
            condition_etag=write.condition.etag,
            condition_generation=write.condition.generation,
            generation=known.generation if known else None,
            etag=known.etag if known else None,
            deleted=known.deleted if known else None,
            size_bytes=len(write.body) if write.kind == "put" else None,
            sha256=write.sha256,
            note=known.note if known else None,
            tried=self.tried,
            of_version=write.version.id if write.version else None,
            made_by=(named.made_by or None) if named else None,
            version=known.version if known else None,
            versioned=api.is_versioned and write.kind in MAKES_VERSION,
            source=write.source,
            source_version=write.source_version.id if write.source_version else None,
            parts=write.parts,
            hold_s=write.hold_s,
            like=write.like,
            used_id=write.used_id,
            is_id_traced=api.is_id_traced,
        )
