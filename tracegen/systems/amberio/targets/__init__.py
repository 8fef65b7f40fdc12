"""What the simulator can test. `table.py` lists the targets; each turns a `Case` into a `RunResult`."""
