"""The errors of the log tier."""

from impl.base.errors import InvalidArgument, NotReady


class LogUnavailable(NotReady):
    """The ordered log cannot be reached, or cannot be used; nothing was done."""

    code = "LogUnavailable"
    remedy = "Check that the log is running, then retry ([log tier](../use/log-tier.md))."


class LogGap(NotReady):
    """The log, the origin and this node do not form one history without a gap; nothing was done."""

    code = "LogGap"
    remedy = (
        "Restore what was lost, or continue from the origin ([log tier](../use/log-tier.md#when-something-is-lost))."
    )


class HistoryExpired(InvalidArgument):
    """The sequence number is older than `log.retention_s`."""

    code = "HistoryExpired"
    remedy = "Use a sequence number at or above the floor, which `amberio log status` shows."
