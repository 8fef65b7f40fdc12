"""A client's request, independent of the API and of the attempt."""

from dataclasses import dataclass
from typing import Final

from checker.history.amberio.operations import OperationKind
from tracegen.systems.amberio.workload.shapes import NULL_VERSION, UNCONDITIONAL, Condition

LIST_LIMIT: Final = 1000


@dataclass(frozen=True)
class Version:
    """A version that a client has seen: its id (0: the null version), and `client/op` of the write that made it."""

    id: int
    made_by: str = ""


NULL: Final = Version(NULL_VERSION)


@dataclass(frozen=True)
class Write:
    """A write. `bound` comes from the window (see Window.begin).

    - `version`: the version to delete or tag; None for the current one.
    - `source`, `source_version`: the path and version to copy.
    - `source_etag`: the parts of the upload are copied from `source`, which must have this ETag; "" if they are sent.
    - `parts`: the number of parts of the upload, 0 for a simple put. It is completed `hold_s` after the last of them.
    - `upload`: the node's id of the upload; "" before it has begun.
    - `part_etags`: the number and ETag of each part.
    - `used_id`: the write id of an earlier write, sent again for this one, as a client would that reuses ids; "" to
      send its own.
    - `like`: client and number (`c/1`) of the operation whose bytes it sends; "" for its own.
    """

    op: int
    kind: OperationKind
    path: str
    write_id: str
    body: bytes
    condition: Condition
    bound: int
    sha256: str | None
    version: Version | None = None
    source: str | None = None
    source_version: Version | None = None
    source_etag: str = ""
    parts: int = 0
    hold_s: float = 0.0
    upload: str = ""
    part_etags: tuple[tuple[int, str], ...] = ()
    used_id: str = ""
    like: str = ""

    @property
    def sent_id(self) -> str:
        return self.used_id or self.write_id

    @property
    def is_late_retry(self) -> bool:
        """Does it repeat a finished write, whose id nodes may forget at any time?"""
        return bool(self.used_id and self.like)


@dataclass(frozen=True)
class Read:
    """A get of `path`, or of a `version` or a `span` of it; or a listing of everything below it, in pages of `page`."""

    client: str
    op: int
    kind: OperationKind
    path: str
    node: str
    deadline_s: float
    condition: Condition = UNCONDITIONAL
    span: tuple[int, int] | None = None
    page: int = LIST_LIMIT
    version: Version | None = None
