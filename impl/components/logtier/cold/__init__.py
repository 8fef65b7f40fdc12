"""The cold tier, which is stored at the origin: immutable sorted runs of log entries, and their manifest."""
