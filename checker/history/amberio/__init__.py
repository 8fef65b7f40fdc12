"""The history model `generations` (see model.py): is each path linearizable, if every write makes one generation?

Responses carry generations, so this takes a sort and not a search. Let e(g) be the instant at which generation g took
effect. An operation that was answered with g returned after e(g). An operation that was answered with less than g was
invoked before e(g), and so was the write that made g. Such instants exist, in order, if and only if for each g

    the latest invoke of all operations answered with less than g, and of the writes that made g and those below it
    is not after
    the earliest return of all operations answered with g or more.

Each generation is made by one write. Its response identifies it; if the response was lost, the body that readers saw
does; if nobody read it, some write with an unknown outcome must be left over for it. In addition, a generation has one
content, a write id makes one generation, and preconditions hold on the generation before. A refused precondition must
fail on some generation that may have been current while it was being decided.

A delete of something already deleted is answered with the tombstone that it found, so a tombstone may have several
claimants. The delete of a version may have made the generation in its response, or have found the version already gone
there.

A version is named by the generation that made it, and exists from then until a delete of it takes effect. Everything
that responses report about versions at generations is checked against that (versions.py). A list without generations
must show for each path what was there at some moment while the list was made (lists.py).

A tombstone that was forgotten according to the traces leaves no generation behind, and the generations that were
skipped then need no maker (forgetting.py). Nor do those that evict a register and import it again, but they must keep
the object. Objects from before the run get their generation when looked up (existing.py).

The modules: generations.py collects what is known, makers.py decides which write made what, order.py checks the
inequality, and preconditions.py, versions.py and lists.py check what follows from it. clients.py checks each client by
itself, rewrites.py finds what nodes wrote by themselves, served.py compares the responses with the nodes' traces,
requests.py what nodes did for each request with its outcome, contents.py what reads returned with what was proposed,
scans.py what replicas answered to lists with what they had accepted, and origin.py what arrived at the origin with
what nodes sent. claims.py compares what nodes found there with the origin's responses.
index.py knows the registers of single versions.
"""
