"""The faults that the harness injects, one file each; `inject.py` carries out a planned one.

Each nemesis injects its fault, proves with a probe that the fault takes effect while it lasts, and repairs it. A fault
without effect is no evidence, so a run in which a probe saw none is not adequate.
"""
