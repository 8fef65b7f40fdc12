"""The acceptor side of a node, which responds to coordinators about the registers that the node holds."""
