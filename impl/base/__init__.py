"""The definitions that every package uses: the data model, errors, the environment, budgets and metrics."""
