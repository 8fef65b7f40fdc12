"""Support for the checks of `amberio doctor`, including those of components: findings and time limits."""

import asyncio
import traceback
from collections.abc import Awaitable, Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from typing import Final

import structlog

from impl.api.admin.examination import Finding, Severity
from impl.cluster.clocks import ERROR_ABOVE_S
from impl.config.secret_values import only_hosts

CHECK_S: Final = 60.0
SKEW_S_MAX: Final = 5.0
"""The largest difference between two clocks that causes no warning.

Clocks that NTP sets differ by far less, but a Date header has whole seconds, and may be cached for a second.
"""
_THREADS: Final = ThreadPoolExecutor(4, "doctor")
"""The thread pool for blocking checks. It is separate because a hung disk occupies a thread forever."""

log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class Check:
    """A named check of `amberio doctor`. Calling it creates a `Finding` with that name."""

    name: str

    def __call__(self, severity: Severity, text: str, remedy: str = "") -> Finding:
        assert bool(remedy) != (severity in ("ok", "skipped")), "exactly the problems have a remedy"
        return Finding(self.name, severity, text, remedy)

    def of_error(self, error: Exception | str, remedy: str, severity: Severity = "error") -> Iterator[Finding]:
        """Yield a finding for each line of an error message.

        Most of Amberio's messages have the form "problem; remedy", and are split accordingly. Other lines get `remedy`.
        """
        for line in str(error).splitlines():
            text, _, own = line.rpartition("; ")
            yield self(severity, text, own) if text and own else self(severity, line, remedy)

    async def bounded(self, subject: str, findings: Awaitable[Iterable[Finding]]) -> list[Finding]:
        """Await and return a check's findings, allowing it CHECK_S seconds.

        If the check times out or raises, return one "unchecked" finding about `subject` instead, so that it does not
        hide the results of other checks.
        """
        try:
            async with asyncio.timeout(CHECK_S):
                return list(await findings)
        except TimeoutError:
            remedy = "see whether it hangs (dmesg, for a disk), and try again"
            return [self("unchecked", f"{subject}: the check did not end within {CHECK_S:g} s", remedy)]
        except Exception as error:
            # not log.exception, whose default format shows local variables
            log.error("a check has failed", check=self.name, exception=only_hosts(traceback.format_exc()))
            return [self("unchecked", f"{subject}: the check failed with {type(error).__name__}", "see the log")]

    async def in_thread(self, subject: str, check: Callable[[], Iterable[Finding]]) -> list[Finding]:
        """Run a blocking check in a thread, and return its findings.

        If the check raises or takes more than CHECK_S seconds, return one "unchecked" finding about `subject` instead.
        """
        return await self.bounded(subject, asyncio.wrap_future(_THREADS.submit(lambda: list(check()))))


CLOCKS: Final = Check("clocks")


def compare_clock(other: str, date: str, sent_s: float, received_s: float) -> Finding:
    """Compare this machine's clock with the Date header of a response, and return a finding about the skew.

    Args:
        other: The name of the responding server, for the message.
        date: The header's value. If it is invalid, the finding is "unchecked".
        sent_s: The Unix time, by this machine's clock, at which the request was sent.
        received_s: The Unix time, by the same clock, at which the response arrived.
    """
    with suppress(ValueError, OverflowError):
        theirs_s = parsedate_to_datetime(date).timestamp()
        ahead_s, behind_s = sent_s - (theirs_s + 1), theirs_s - received_s
        if (skew_s := max(ahead_s, behind_s)) <= SKEW_S_MAX:
            return CLOCKS("ok", f"within {SKEW_S_MAX:g} s of {other}")
        text = f"this clock is {skew_s:.0f} s {'ahead of' if ahead_s > 0 else 'behind'} that of {other}"
        remedy = "set the wrong one by NTP: timedatectl set-ntp true"
        if skew_s > ERROR_ABOVE_S:
            return CLOCKS("error", f"{text}, so signed requests are refused", remedy)
        return CLOCKS("warning", text, remedy)
    return CLOCKS("unchecked", f"{other} does not state its time", "compare the clocks by hand")
