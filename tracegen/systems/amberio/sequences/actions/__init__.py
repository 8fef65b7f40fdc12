"""Operator actions, executed as the manual describes them. Their rules are in `model/rules`."""
