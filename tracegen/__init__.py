"""The harness: starts a real cluster, loads it, injects faults, and leaves a run for the checker.

It knows nodes only through their HTTP API, configuration files and traces. Only the simulator imports `impl`, because
it runs the server's own code in process.
"""
