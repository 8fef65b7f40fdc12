"""The machines on which a cluster runs, and what can be done to them.

Scenarios, generated sequences and incidents all receive a `Deployment` (`interface.py`), which `simulated.py` and
`real.py` implement. `traces.py` divides a run's traces where an action leaves the assumptions of the spec.
"""
