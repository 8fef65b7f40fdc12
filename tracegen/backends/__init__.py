"""The backends, which run a cluster's nodes as processes, in containers or in the simulator.

Runs and nemeses (fault injectors) use a backend through the interface in `tracegen/core/cluster.py`.
"""
