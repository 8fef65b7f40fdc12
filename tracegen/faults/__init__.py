"""The faults that the harness injects: the nemeses by area, their registry, their schedule, and their injection.

Each nemesis injects its fault, proves with a probe that the fault takes effect while it lasts, and heals it. A fault
without effect proves nothing, so a run in which a probe saw none is not adequate.

To add a fault, write its class in the module of its area and list it in that module's NEMESES. A new parameter or
capability is declared in `tracegen/core/nemesis.py`, and each backend that has the capability implements it.
"""
