"""A node's disk in the Docker backend: a volume of limited size, which the harness can fill up."""

from typing import Final

from tracegen.backends.docker.machine import Machine

SIZE_BYTES: Final = 256 * 1024 * 1024
PROBE_BYTES: Final = 1024 * 1024
"""A disk with room for this much does not count as full."""


class VolumeDisk:
    """See `nemesis.powers.FillableDisk`: a volume in memory, which the harness fills with a file."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._refused = 0

    def leave_free_space(self, free_bytes: int | None) -> None:
        if free_bytes is None:
            self._machine.run("unfill")
        else:
            self._machine.run("fill", free_bytes)

    def refused(self) -> int:
        """Tries a write at each call, so that a full disk is noticed even if the node did not write."""
        self._refused += bool(self._machine.run("refusal", PROBE_BYTES))
        return self._refused


def volume_options(owner: tuple[int, int]) -> dict[str, str]:
    """The options for the engine's driver of local volumes."""
    user, group = owner
    return {"type": "tmpfs", "device": "tmpfs", "o": f"size={SIZE_BYTES},uid={user},gid={group},mode=0700"}
