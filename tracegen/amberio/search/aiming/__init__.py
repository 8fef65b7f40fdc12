"""The parts of a search that aim it at a change of the server.

`probes` measures what a run covers of the server's `statements`, and `index` remembers that between searches. `change`
finds what has changed since a revision, `aim` chooses the runs that test it, and `base` repeats a failure on that
revision.
"""
