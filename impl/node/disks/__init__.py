"""Changes to the disks of a node while it serves (docs/operate/nodes-and-disks.md), by impl/protocol/disks.py.

operations.py   add, drain and replace: each checks what an operator asks for, and changes the disk table
rebalancer.py   the background job that makes the disks match the table, and that resumes after a crash
handover.py     moves the registers of slots from one database to another
bodies.py       moves parts and shards
"""
