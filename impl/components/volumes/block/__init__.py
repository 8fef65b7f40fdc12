"""The protocols by which machines use volumes (impl/components/volumes): NBD, iSCSI and NVMe over TCP.

`impl/components/volumes/service.py` puts volumes on a node, and `serving.py` has what the protocols share. They are
independent of each other.
"""
