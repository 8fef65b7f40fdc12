"""The test harness, which runs a workload on a real cluster, injects faults and records the run for the checker.

The harness knows nodes only through their HTTP API, configuration files and traces. Only the simulator imports `impl`,
because it runs the server's own code in process.
"""
