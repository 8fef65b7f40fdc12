"""The parts of a search that aim it at a change of the server.

`statements` measures what a run executes, and `index` remembers that between searches. `change` finds what has changed
since a revision, `aim` chooses the runs that execute it, and `base` repeats a failure on that revision.
"""
