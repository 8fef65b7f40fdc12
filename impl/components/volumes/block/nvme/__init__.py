"""NVMe over TCP (NVM Express 1.3 with ANA, NVMe over Fabrics 1.1): each volume is a subsystem with one namespace.

Every node is a path to it. Asymmetric namespace access tells a host which one to use: that of the node which holds the
volume, or any if none does. Controllers have no volatile write cache, so a change of path loses nothing.
"""
