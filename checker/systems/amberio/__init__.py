"""The history model `generations`, which checks that each of Amberio's objects is linearizable.

A path (bucket and key) has a *generation*, a number that each applied write increases. The write that made a generation
is called its *maker*.

Responses carry generations, so this takes a sort and not a search. Let e(g) be the instant at which generation g took
effect. An operation that was answered with g returned after e(g). An operation that was answered with less than g was
invoked before e(g), and so was the write that made g. Such instants exist, in order, if and only if for each g

    the latest invoke of all operations answered with less than g, and of the writes that made g and those below it
    is not after
    the earliest return of all operations answered with g or more.

Each generation has one maker. Normally the write's own response identifies it. If that response was lost, the body that
readers saw identifies it. If no client read the generation, some write with an unknown outcome must be left over to
account for it. In addition, a generation has one content, a write id makes one generation, and a write's precondition
holds on the previous generation. A refused precondition must fail on some generation that may have been current during
the request.

A delete of an object that is already deleted returns the generation of the tombstone that it found, so several deletes
may claim one tombstone. Likewise, the delete of a version may have made the generation in its response, or may have
found the version already gone at that generation.

A version is named by the generation that made it, and exists from then until a delete of it takes effect. Everything
that responses report about versions at generations is checked against that (versions.py). A list without generations
must show for each path what was there at some moment while the list was made (lists.py).

If the traces show that a tombstone was collected, its generation disappears, and the generations that the next write
skips need no maker (forgetting.py). The generations that evict a register and import it again need no maker either, but
they must leave the object unchanged. An object from before the run gets its generation when a node looks it up
(existing.py).

model.py applies all rules. These modules check the clients' history:

- generations.py collects what the responses show about each generation.
- makers.py decides which write made which generation.
- order.py checks the inequality above; preconditions.py, versions.py and lists.py check what follows from it.
- clients.py checks each client's operations on their own.

These modules use the nodes' traces:

- rewrites.py finds the writes that nodes made without a client.
- served.py finds the event behind each response.
- requests.py compares what nodes did for each request with the request's outcome.
- contents.py compares what reads returned with what was proposed.
- scans.py compares the replicas' responses to lists with what the replicas had accepted.
- origin.py compares the writes that arrived at the origin with those that nodes sent.
- claims.py compares what nodes found at the origin with the origin's responses.
- index.py recognises the registers of single versions.
"""
