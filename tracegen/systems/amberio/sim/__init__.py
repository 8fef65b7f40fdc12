"""A whole cluster in one process: `impl/node` with simulated I/O, in virtual time. The same seed gives the same trace.

This is the only package of the harness that imports `impl`. So `crash/` is here, too, which simulates power cuts
below the real storage code.
"""
