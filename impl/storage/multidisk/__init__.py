"""The modules with which a node uses several disks as one store. impl/node/disks adds and removes disks.

discovery.py     finds a node's disks at startup
directories.py   the open data directories, and the disk table on them
databases.py     opens, creates and deletes the copies of databases
views.py         views that hide the rows of other disks' slots, and the engine of a missing disk
mirror.py        an engine with copies on several disks
files.py         access to parts and shards on whichever disk has them
"""
