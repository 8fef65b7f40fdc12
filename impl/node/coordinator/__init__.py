"""One client request from start to end: its coordinator, its quorum reads, and its lists."""
