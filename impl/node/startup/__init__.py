"""How a node is initialised, recovers, is wired together, and shuts down."""
