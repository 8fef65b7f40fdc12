"""The test harness, which runs a workload on a real cluster, injects faults and records the run for the checker.

A plug-in tells the harness how to start and call a system. Everything about Amberio's own server is in the plug-in
`amberio`, which alone imports `impl`. README.md is a map of the package.
"""
