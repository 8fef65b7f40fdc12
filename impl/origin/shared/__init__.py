"""Shared mode, in which the origin orders writes and other clients may write there. Spec: Cache.tla."""
