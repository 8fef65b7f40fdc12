"""Talks to origins: signed requests, their responses, and a bucket's operations on top of them."""
