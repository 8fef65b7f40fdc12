"""The parts with which a node uses several disks as one. impl/node/disks changes the set of disks.

discovery.py     finds a node's disks at its start
directories.py   the open data directories, and the disk table on them
views.py         views that hide the rows of other disks' slots, and the engine of a disk that is missing
mirror.py        an engine with copies on several disks
files.py         parts and shards on whichever disk has them
"""
