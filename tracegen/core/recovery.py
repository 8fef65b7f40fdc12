"""The rule that decides whether a system has recovered from its faults in time, late, or not at all."""

import time
from typing import Final

from tracegen.core.errors import HarnessError, NotRecovered

RECOVERY_FACTOR: Final = 3
"""The multiple of `System.ready_s` after which not serving is a finding. The margin allows for a busy machine."""


class Recovery:
    """A wait for a system to serve again, which begins when this object is created. No fault may be active.

    Args:
        declared_s: The time that the system may take, which is `System.ready_s`.
        is_owed: Whether the system has served before and must do so again. Otherwise the plug-in may be at fault, so
            the wait ends after `declared_s`, and without a finding.
    """

    def __init__(self, declared_s: float, *, is_owed: bool) -> None:
        self._declared_s = declared_s
        self._is_owed = is_owed
        self._began_s = time.monotonic()

    def check(self, symptom: str, evidence: str, since_us: int) -> None:
        """Raise an error if the time is up. `symptom` says what is wrong, such as "no write was acknowledged".

        The symptom is part of the finding's identity, so names of nodes belong in the `evidence`. `since_us` is passed
        to `NotRecovered`.

        Raises:
            NotRecovered: The recovery was owed.
            HarnessError: It was not.
        """
        limit_s = self._declared_s * (RECOVERY_FACTOR if self._is_owed else 1)
        if time.monotonic() - self._began_s <= limit_s:
            return
        ending = f": {evidence}" if evidence else ""
        if self._is_owed:
            waited = f"{limit_s:g} s ({RECOVERY_FACTOR} times ready_s)"
            raise NotRecovered(f"{symptom} within {waited}, although all faults were healed{ending}", since_us)
        raise HarnessError(f"{symptom} within {limit_s:g} s, although no fault was active{ending}")

    def notes(self, subject: str) -> dict[str, None]:
        """Return a note for `PluginCluster.notes` if the recovery, which has just succeeded, was late."""
        took_s = time.monotonic() - self._began_s
        note = f"{subject} recovered late: after {took_s:.1f} s, while ready_s is {self._declared_s:g}"
        return {note: None} if self._is_owed and took_s > self._declared_s else {}
