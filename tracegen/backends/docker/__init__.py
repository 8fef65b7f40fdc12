"""The Docker backend, which runs each node in a container.

`cluster.py` is the backend itself. `engine.py` connects to Docker and cleans up, and `images.py` builds the images.
`machine.py` controls a node's machine, which is a second container that holds the node's network and runs
`tracegen/backends/agent.py`.
"""
