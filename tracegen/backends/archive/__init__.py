"""The archive behind a cluster: its settings in a scenario, and the faults on the routes to it."""
