"""Bodies as stripes of shards on many nodes. Spec: spec/striping/Striping.tla.

holder.py      the shards on this node's disks, and the marks that protect them
names.py       this node as a replica: which stripes its heads name, or are about to
holders.py     asks any node's holder or replica; calls.py has the messages
homes.py       which code a path should have, and where its shards belong
stripes.py     writes and reads one stripe; gathering.py fetches its shards

Their background tasks are in impl/node/maintenance/striping.py.
"""
