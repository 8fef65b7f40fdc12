"""Lets a TLA+ spec drive code: TLC generates behaviours, and the code must take the same steps to the same states.

    report = drive(simulate("Cache.tla"), CacheDriver)

`simulation.py` runs TLC on a module from `labelling.py`, which names the action of each step. `driving.py` calls the
code and compares the states, and `itf.py` exports behaviours for other languages. In a test, use
`checker.testing.assert_follows`. docs/verify/specs.md#drive-your-code-from-a-spec is the guide.
"""

from checker.behaviours.behaviour import Behaviours, SpecStep
from checker.behaviours.driving import Difference, DriveReport, drive
from checker.behaviours.simulation import simulate
from checker.behaviours.values import set_of

__all__ = ["Behaviours", "Difference", "DriveReport", "SpecStep", "drive", "set_of", "simulate"]
