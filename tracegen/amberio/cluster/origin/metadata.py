"""The user metadata that Amberio gives to the objects that it ships."""

from typing import Final

GENERATION: Final = "amberio-generation"
"""The metadata key of a shipped object that holds the generation of its head, in decimal."""
CLUSTER: Final = "amberio-cluster"
"""The metadata key of an origin's object that holds the id of the cluster which uploaded it."""
ETAG: Final = "amberio-etag"
"""The metadata key of an origin's object that holds the object's ETag in the cluster."""
TAGS: Final = "amberio-tags"
"""The metadata key of an origin's object that holds the object's tags."""
SHIP: Final = "amberio-ship"
"""The metadata key of an origin's object that holds the id of the trace event for its upload."""
ACL: Final = "amberio-acl"
"""The metadata key that marks an origin's object as having the ACL `public-read` in the cluster."""
ENCRYPTED: Final = "amberio-encrypted"
"""The metadata key that marks the body of an origin's object as encrypted by the cluster."""
