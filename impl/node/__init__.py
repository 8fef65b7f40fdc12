"""The reference node: the coordinator, reader and lister that serve clients, and the replica that they ask."""
