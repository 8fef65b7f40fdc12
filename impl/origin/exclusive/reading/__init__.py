"""Reads and lists an exclusive origin through the registers, which overlay it."""
