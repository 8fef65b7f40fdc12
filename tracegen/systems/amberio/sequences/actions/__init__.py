"""The `operator:` steps: procedures of `Operator`, with checks against the model. Their rules are in `model/rules`."""
