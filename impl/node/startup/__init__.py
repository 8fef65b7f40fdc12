"""How a node opens its disks, and finds out from its peers whether they are new, lost or rolled back."""
