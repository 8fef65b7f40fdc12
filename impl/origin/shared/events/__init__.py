"""The event notifications with which a shared origin reports changes (docs/operate/cache.md)."""
