"""Loads traces as a manifest describes them, and puts them into causal order."""
