"""A cluster in containers, where each node has its own machine.

`engine.py` connects to Docker and cleans up, `images.py` builds the images, `machine.py` controls a node's machine
through the agent that runs there (`tracegen/backends/agent.py`), and `cluster.py` is the
backend.
"""
