"""Replays traces through TLC, and explains a refusal."""
