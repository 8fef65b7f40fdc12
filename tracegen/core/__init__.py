"""The interfaces of the harness, which know no particular system.

A `Scenario` names a `System`, a load and faults. The runner starts the system as a `Cluster`, runs `Workload`s against
it while each fault is injected by its `Nemesis`, records the clients' history, and hands the run to `Checker`s.
"""
