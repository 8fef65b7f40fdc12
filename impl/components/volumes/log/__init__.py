"""How a volume is stored. Spec: Volume.tla.

A volume is a checkpoint, overlaid with the journal's records since. Both consist of runs (runs.py), which say where the
bytes of a range are. No write ever reads or changes what is stored already.
"""
