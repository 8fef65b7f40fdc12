"""The runner: a scenario goes in, and a run directory comes out."""
