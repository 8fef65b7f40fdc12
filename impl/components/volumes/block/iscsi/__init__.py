"""iSCSI (RFC 7143): each volume is a target with one LUN. A session has one connection, and error recovery level 0."""
