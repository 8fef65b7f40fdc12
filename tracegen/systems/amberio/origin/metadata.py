"""The user metadata that Amberio gives to the objects that it ships."""

from typing import Final

GENERATION: Final = "amberio-generation"
"""The metadata key of a shipped object that holds the generation of its head, in decimal."""
CLUSTER: Final = "amberio-cluster"
"""The metadata key that holds the id of the cluster that shipped it."""
ETAG: Final = "amberio-etag"
"""The metadata key that holds the ETag of its head."""
TAGS: Final = "amberio-tags"
"""The metadata key that holds its tags."""
SHIP: Final = "amberio-ship"
"""The metadata key that holds the id of the event that shipped it."""
ACL: Final = "amberio-acl"
"""The metadata key that says that it has the ACL `public-read`."""
ENCRYPTED: Final = "amberio-encrypted"
"""The metadata key that says that it is a ciphertext."""
