"""The backends: where a cluster runs. `tracegen/core/cluster.py` is the interface that runs and nemeses use."""
