"""The system under test: simulated and real deployments, the operator's procedures, the client and the origin."""
