"""Shrinks a failing run of any system to fewer and shorter faults."""
