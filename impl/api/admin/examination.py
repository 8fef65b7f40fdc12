"""The admin operations that run the checks of `amberio doctor` on a running node.

The checks (impl/server/doctor) may take longer than a request, so the client polls for the findings.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Literal

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import OfNode
from impl.base.background import Job

Severity = Literal["ok", "skipped", "warning", "unchecked", "error"]


class Finding(msgspec.Struct, frozen=True):
    """The result of one check of `amberio doctor`.

    The severity "skipped" means that the check does not apply, and "unchecked" that it applies but could not be made.
    `remedy` tells the operator what to do. It is empty only for "ok" and "skipped".
    """

    check: str
    severity: Severity
    text: str
    remedy: str = ""


class Examination(msgspec.Struct, frozen=True):
    """The state of the latest run of the `amberio doctor` checks on a node.

    `findings` is empty while the checks are running, and if they have not run since the node started.
    """

    is_running: bool
    findings: list[Finding]


class ExaminationAdmin(Job):
    """The section of the admin API that runs the `amberio doctor` checks in the background, one run at a time."""

    def __init__(self, examine: Callable[[], Awaitable[list[Finding]]]) -> None:
        self._examine = examine
        self._findings: list[Finding] = []
        self._task: asyncio.Task[None] | None = None

    @endpoint("POST", "/nodes/{node}/examination", "ExamineNode")
    async def examine(self, params: OfNode) -> Examination:
        """Have a node start checking its disks, clock, limits, certificates, peers and origins.

        If an examination is already running, no second one is started. Poll GetExamination for the findings.
        """
        if self._task is None or self._task.done():
            self._findings = []
            self._task = asyncio.create_task(self._run())
        return await self.status(params)

    @endpoint("GET", "/nodes/{node}/examination", "GetExamination", needs=("admin:ExamineNode",))
    async def status(self, params: OfNode) -> Examination:
        """Return the findings of a node's latest examination, or report that it is still running."""
        return Examination(self._task is not None and not self._task.done(), self._findings)

    async def close(self) -> None:
        """Cancel the checks of `amberio doctor` if they are running, and wait until they have ended."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))

    async def _run(self) -> None:
        self._findings = await self._examine()
