"""The clients: their operations (mix), connections, APIs (native, s3), state (client), and the final reads (final)."""
