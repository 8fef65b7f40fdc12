"""Amberio with its log in etcd, as a plug-in of its own."""
