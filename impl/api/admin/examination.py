"""`amberio doctor` on a running node. Its checks (impl/server/doctor) may outlast a request, so the client polls."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Literal

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode
from impl.base.background import Job

Severity = Literal["ok", "skipped", "warning", "unchecked", "error"]


class Finding(msgspec.Struct, frozen=True):
    """The result of a `check`. `skipped`: it does not apply; `unchecked`: it does, but could not be made.

    All but `ok` and `skipped` have a `remedy`.
    """

    check: str
    severity: Severity
    text: str
    remedy: str = ""


class Examination(msgspec.Struct, frozen=True):
    """The `findings` are empty while it is running, and if there has been none since the node started."""

    is_running: bool
    findings: list[Finding]


class ExaminationAdmin(Job):
    """Runs one examination at a time."""

    def __init__(self, examine: Callable[[], Awaitable[list[Finding]]]) -> None:
        self._examine = examine
        self._findings: list[Finding] = []
        self._task: asyncio.Task[None] | None = None

    @endpoint("POST", "/nodes/{node}/examination", "ExamineNode")
    async def examine(self, params: OfNode) -> Examination:
        """Have a node check its disks, clock, limits, certificates, peers and origins, unless it is doing so."""
        if self._task is None or self._task.done():
            self._findings = []
            self._task = asyncio.create_task(self._run())
        return await self.status(params)

    @endpoint("GET", "/nodes/{node}/examination", "GetExamination", needs=("admin:ExamineNode",))
    async def status(self, params: OfNode) -> Examination:
        """The findings of a node's last examination."""
        return Examination(self._task is not None and not self._task.done(), self._findings)

    async def close(self) -> None:
        """End an examination."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))

    async def _run(self) -> None:
        self._findings = await self._examine()
