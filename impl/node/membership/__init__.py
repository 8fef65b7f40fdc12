"""Changes of membership: how nodes follow epochs, copy and drop slots, and count copies (docs/operate/membership.md)."""
