"""The generation of scenarios from seeds: a `base` scenario, its `extensions`, and `triggers` at trace events."""
