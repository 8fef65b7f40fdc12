"""Work that takes many runs of any system: searching for bugs, and repeating and shrinking the runs that fail.

Begin with `engine.py`. A `strategy` decides what to run, `workers` run it, and `report` sums up the results.
"""
