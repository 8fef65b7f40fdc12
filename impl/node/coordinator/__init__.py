"""The components that execute client requests across replicas: writes, quorum reads and lists."""
