"""Systems as plug-ins: any system is started, loaded and broken here, and judged by the answers that clients got.

`tracegen/core/system.py` is what a plug-in implements, and `declared.py` implements it from a TOML file. `cluster.py`
runs the nodes, `faults.py` breaks them, `workloads.py` and `load.py` are the clients, and `run.py` puts these together.
"""
