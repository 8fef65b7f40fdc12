"""Block volumes: log-structured disks, stored in the cluster's own registers. Specs: spec/volume.

    log/            how a volume is stored: its journal, the map from ranges to extents, and its one writer
    catalog.py      the register that lists all volumes, and says which node may write to each
    operations.py   create, grow, snapshot, clone, roll back, delete: each is one change of the catalog
    collector.py    deletes what no volume or snapshot needs
    gateway.py      attaches volumes to this node, and opens them for clients
    disk.py         an open volume, as the block protocols see it
    block/          those protocols: NBD, iSCSI and NVMe/TCP
    component.py    plugs volumes into a server, with their settings, admin API, commands and checkpoint

Time and randomness come through impl/base/environment.py, so the simulator runs all of it.
"""
