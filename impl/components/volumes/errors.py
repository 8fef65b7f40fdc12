"""The errors of volumes."""

from impl.base.errors import AmberioError


class VolumeConflict(AmberioError):
    """The volume is in use or has snapshots, or the name is taken; nothing was changed."""

    code, status = "VolumeConflict", 409
    remedy = "Do what the message says ([volumes](../use/volumes.md))."


class VolumeDenied(AmberioError):
    """The client is not among the volume's hosts, or the export is read-only."""

    code, status = "VolumeDenied", 403
    remedy = "Add the host, or write to a clone ([volumes](../use/volumes.md))."


class VolumeLost(AmberioError):
    """The node no longer holds the volume; writes that were not flushed may be lost."""

    code, status, outcome = "VolumeLost", 503, "unknown"
    remedy = "Connect again, and recover as after a loss of power ([volumes](../use/volumes.md))."
