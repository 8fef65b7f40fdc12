"""Opens a node's disks, and finds out from other nodes whether those disks are new, lost or rolled back."""
