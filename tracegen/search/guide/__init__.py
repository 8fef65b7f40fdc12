"""Guides a swarm by coverage: what its runs have reached, which seeds are worth varying, and what was never reached."""
