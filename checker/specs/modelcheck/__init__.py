"""Checks bounded models, spec mutants and weakened specs."""
