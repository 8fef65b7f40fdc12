"""What a run was recorded with: its release and its specs, and whether this installation can check it.

copies.py writes the record into a run and reads the copies of the specs back. releases.py recognises the runs
of other releases. choice.py uses both to decide which specs check a run.
"""
