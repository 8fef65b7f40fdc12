"""The workloads of a scenario with `[shared_origin]`."""
