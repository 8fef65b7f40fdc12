"""Clients for any system: an HTTP connection, and the threads and generators that drive a plug-in's own `Client`."""
