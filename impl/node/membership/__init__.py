"""Membership changes: how nodes follow epochs, copy and drop slots, and count copies.

See docs/operate/nodes-and-disks.md.
"""
