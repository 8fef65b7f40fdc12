"""HTTP workers: the processes that serve a node's S3 clients with `--workers N` (docs/operate/deploy.md).

The node's own process keeps the disks, the links, the protocol and the trace, so the cluster sees one node however many
workers it has. A worker has no durable state. It handles TLS, HTTP, signatures and policies, and runs the most frequent
operations with the same code as the node, using a proxy for `ObjectNode`. It forwards all other requests to the node.

    pool.py       in the node: starts and restarts workers, and hands connections to them
    serving.py    in the node: executes the workers' calls
    totals.py     in the node: adds the workers' metrics to the node's
    worker.py     the main program of a worker
    remote.py     in a worker: proxies for the node and its cache
    bodies.py     in a worker: reads bodies
    link.py       in a worker: calls the node
    messages.py   the messages of all calls, and two counters in shared memory
    channel.py    calls and streams over one socket

HTTP workers are distinct from the processes of impl/job_processes, which run one job at a time under a memory limit.
"""
