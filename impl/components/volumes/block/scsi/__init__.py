"""A volume as a SCSI disk (SPC-4, SBC-3), without the transport. `commands.py` has the table of all commands.

The disk reports no write cache, and answers a write only once it is durable. Initiators reconnect, or switch paths,
without telling the file system, so a cache that was lost with its node would go unnoticed.
"""
