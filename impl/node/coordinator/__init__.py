"""One client request from start to end: its coordinator, its quorum, its body, its list."""
