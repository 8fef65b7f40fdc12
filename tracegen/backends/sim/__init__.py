"""The runtime of simulations: an event loop in virtual time, and calls that are delayed or fail on purpose."""
