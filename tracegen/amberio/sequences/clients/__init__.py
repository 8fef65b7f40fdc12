"""Clients of each API: they turn a step's parameters into requests, and the responses into a `Reply`."""
