"""Tests whether the real storage code can start after a crash or power cut at any moment.

A short workload (`workload.py`) runs on a disk that records each call which changes storage (`sim/recorder.py`).
`sim/crash_states.py` enumerates what a crash can leave of these calls, and `run.py` starts the store on each such
state. ALICE (Pillai et al., OSDI 2014) and CrashMonkey (Mohan et al., OSDI 2018) test other programs in this way.
"""
