"""Stores the parts of bodies as erasure-coded stripes on many nodes. Spec: spec/striping/Striping.tla.

- holder.py keeps the shards on this node's disks, and the GC marks that guard their deletion.
- names.py tracks the stripes to which this replica's heads refer, or are about to refer.
- holders.py sends calls about shards to any node, and calls.py defines those messages.
- homes.py decides which code a path should have, and on which nodes its shards belong.
- stripes.py writes and reads one stripe, and gathering.py fetches its shards.

The background tasks for stripes are in impl/node/maintenance/striping.py.
"""
