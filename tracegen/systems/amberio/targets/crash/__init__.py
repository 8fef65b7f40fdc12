"""Tests whether the real storage code can start after a crash or power cut at any moment.

A short workload runs on a disk that records each call which changes storage
(`tracegen/systems/amberio/sim/recorder.py`). `tracegen/systems/amberio/sim/crash_states.py` enumerates what a crash can
leave of these calls, and `check.py` starts the store on each such state. ALICE (Pillai et al., OSDI 2014) and
CrashMonkey (Mohan et al., OSDI 2018) test other programs in this way. `workload.py` has the workloads.
"""
