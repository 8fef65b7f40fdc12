"""The built-in models. docs/verify/histories.md has the operations and the anomalies of each."""
