"""`--workers N`: processes that serve the S3 clients of one node (docs/operate/workers.md).

The node's own process keeps the disks, the links, the protocol and the trace, so to the cluster it is one node whatever
N is. A worker has no durable state. It does TLS, HTTP, signatures and policies, and runs the most frequent operations
with the same code as the node, over a stand-in for `ObjectNode`. Every other request it forwards whole.

    pool.py       the node's side: starts and restarts workers, and hands connections to them
    serving.py    the node's side: executes their calls
    totals.py     the node's side: adds their metrics to its own
    worker.py     the program of a worker
    remote.py     a worker's stand-ins for the node and its cache
    bodies.py     how it reads bodies
    link.py       its calls to the node
    messages.py   the calls, and two counters in shared memory
    channel.py    calls and streams over one socket

These are not the processes of impl/job_processes, each of which runs one job at a time under a memory limit.
"""
