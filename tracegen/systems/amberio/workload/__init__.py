"""Amberio's clients: their operations (mix), APIs (native, s3), state (client), and the final reads (final)."""
