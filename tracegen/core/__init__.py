"""The interfaces of the harness: System, Client, Workload, Nemesis, Scenario and History."""
