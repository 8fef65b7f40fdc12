"""The page cache: the cluster keeps each range of an origin's object on one node."""
