-------------------------------- MODULE Cache -------------------------------
(***************************************************************************)
(* One cluster's cache of one key, in front of an origin that others write *)
(* to as well.  The origin orders all writes.  The cluster must only never *)
(* answer with something older than an earlier answer, although it cannot  *)
(* tell which of two responses of the origin is the older.                 *)
(*                                                                         *)
(* In each term, one node owns the key, and keeps its entry and a          *)
(* generation.  A miss and a write are the same exchange with the origin:  *)
(* Note the generation, Ask the origin, Route to whoever is the owner now, *)
(* Publish the response there, and only then Answer.  If the generation is *)
(* still the noted one, all that was published was asked for earlier, so   *)
(* the response becomes the entry.  Otherwise the order is unknown, and    *)
(* the entry is invalidated.                                               *)
(*                                                                         *)
(* What this leaves out, and why that is sound:                            *)
(*                                                                         *)
(*  - The origin and the clock.  Responses and times are parameters here.  *)
(*    CacheMC.tla supplies them, and states the promises.                  *)
(*  - Replicas.  The owners are in a linearizable register (Register.tla). *)
(*  - Messages.  Once a caller has routed to a term, its call may be       *)
(*    executed there at any time, any number of times, or never.           *)
(*  - Crashes of coordinators.  No action is fair, so any request may      *)
(*    stop.                                                                *)
(*  - Other keys.  They only evict this one, and raise its generation.     *)
(*  - Bodies: see Pages.tla.                                               *)
(*                                                                         *)
(* The code is impl/protocol/cache.py and impl/origin/shared, and          *)
(* manifest.toml replays its events with these actions.                    *)
(***************************************************************************)
EXTENDS Naturals, TLC

CONSTANT Node

VARIABLES
    owner,      \* [term -> Node]
    node,       \* [Node -> what it has of the key]
    route,      \* [id of a request or an exchange -> the terms that it has found, and the oldest that it can find]
    request,    \* [id -> a client's read or write]
    exchange,   \* [id -> one request to the origin, and its response]
    update      \* [id -> a change of an entry that is on its way to a node's disk]

vars == <<owner, node, route, request, exchange, update>>

Max(S) == CHOOSE x \in S : \A y \in S : y <= x
Only(f, S) == [x \in S |-> f[x]]

Term == Max(DOMAIN owner \cup {0})

(* A response is a record with an etag; that of a missing object is one    *)
(* like any other.  Unknown is the ETag of no entry.                       *)
Unknown == "*"
NoNote == [term |-> 0, process |-> 0, generation |-> 0, at |-> 0]

(* An entry is a response, and the note from before it was asked for.  A   *)
(* node has at most one, which is in `entries'.  The set is larger only    *)
(* after a restart, which may bring back any that is `onDisk'.             *)
Init ==
    /\ node = [n \in Node |-> [process |-> 1, generation |-> 0, entries |-> {}, onDisk |-> {}]]
    /\ owner = <<>> /\ route = <<>> /\ request = <<>> /\ exchange = <<>> /\ update = <<>>

IsOfThisTerm(note, t) == note.term = t
IsOfThisProcess(note, t) == note.process = node[owner[t]].process

IsUnchanged(note, t) ==
    /\ IsOfThisTerm(note, t) /\ IsOfThisProcess(note, t)
    /\ note.generation = node[owner[t]].generation

(* `horizon' is the owner's time less the reader's TTL.                    *)
IsFresh(note, t, horizon) == IsOfThisTerm(note, t) /\ IsOfThisProcess(note, t) /\ note.at > horizon

-----------------------------------------------------------------------------
(* A new term begins, perhaps with the same owner.  Nobody tells the old   *)
(* one, which goes on serving those who have routed to it.                 *)
Reassign(t, n) ==
    /\ t \notin DOMAIN owner
    /\ owner' = owner @@ (t :> n)
    /\ UNCHANGED <<node, route, request, exchange, update>>

StartRouting(c) == c \notin DOMAIN route /\ route' = route @@ (c :> [oldest |-> Term, terms |-> {}])

(* A read of the register returns a term that was current at some time     *)
(* since the request began, or the origin responded.                       *)
Route(c, t) ==
    /\ c \in DOMAIN route /\ t \in DOMAIN owner
    /\ t >= route[c].oldest
    /\ route' = [route EXCEPT ![c].terms = @ \cup {t}]
    /\ UNCHANGED <<owner, node, request, exchange, update>>

Terms(c) == IF c \in DOMAIN route THEN route[c].terms ELSE {}

Begin(r) ==
    /\ StartRouting(r)
    /\ request' = request @@ (r :> [found |-> {}, hits |-> {}, stale |-> {}, awaits |-> {}])
    /\ UNCHANGED <<owner, node, exchange, update>>

-----------------------------------------------------------------------------
(* The entry may change while it is read from the disk.                    *)
Read(r, t) ==
    /\ t \in Terms(r)
    /\ request' = [request EXCEPT ![r].found = @ \cup node[owner[t]].entries]
    /\ UNCHANGED <<owner, node, route, exchange, update>>

Hit(r, t, response, horizon) ==
    /\ t \in Terms(r)
    /\ \E entry \in request[r].found : entry.response = response /\ IsFresh(entry.note, t, horizon)
    /\ request' = [request EXCEPT ![r].hits = @ \cup {response}]
    /\ UNCHANGED <<owner, node, route, exchange, update>>

(* In an outage, an entry may be of any age, and from before a restart.    *)
(* But one of another term may have missed the cluster's own writes.       *)
ServeStale(r, t, response) ==
    /\ t \in Terms(r)
    /\ \E entry \in request[r].found : entry.response = response /\ IsOfThisTerm(entry.note, t)
    /\ request' = [request EXCEPT ![r].stale = @ \cup {response}]
    /\ UNCHANGED <<owner, node, route, exchange, update>>

(* Concurrent misses would invalidate each other.  A reader may wait for   *)
(* one whose response it could hit if that were published now.             *)
Join(r, t, x, horizon) ==
    /\ t \in Terms(r) /\ x \in DOMAIN exchange
    /\ IsUnchanged(exchange[x].note, t)
    /\ IsFresh(exchange[x].note, t, horizon)
    /\ request' = [request EXCEPT ![r].awaits = @ \cup {x}]
    /\ UNCHANGED <<owner, node, route, exchange, update>>

-----------------------------------------------------------------------------
NewExchange(x, note, etag, isDurable) ==
    /\ x \notin DOMAIN exchange
    /\ exchange' = exchange @@ (x :> [note |-> note, response |-> [etag |-> etag],
                                      isDurable |-> isDurable, isStored |-> FALSE])

Note(r, t, x, now) ==
    /\ t \in Terms(r)
    /\ LET own == node[owner[t]]
       IN  NewExchange(x, [term |-> t, process |-> own.process, generation |-> own.generation, at |-> now],
                       Unknown, FALSE)
    /\ request' = [request EXCEPT ![r].awaits = @ \cup {x}]
    /\ UNCHANGED <<owner, node, route, update>>

(* Writes are durable if the bucket serves stale entries.                  *)
Ask(x, response, isDurable) ==
    /\ x \in DOMAIN exchange
    /\ exchange' = [exchange EXCEPT ![x].response = response, ![x].isDurable = isDurable]
    /\ StartRouting(x)
    /\ UNCHANGED <<owner, node, request, update>>

(* A response that cannot become an entry.  A list shows an ETag.  It is   *)
(* Unknown for a read past the cache, a copy, a failed condition, and a    *)
(* write whose response is lost.                                           *)
Observe(x, etag, isDurable) ==
    /\ NewExchange(x, NoNote, etag, isDurable) /\ StartRouting(x)
    /\ UNCHANGED <<owner, node, request, update>>

NewUpdate(u, x, n, outdated) == update' = update @@ (u :> [exchange |-> x, node |-> n, outdated |-> outdated])

(* The generation rises even if the ETag stays: the same bytes can come    *)
(* again, and metadata can change without them.                            *)
Publish(u, x, t, installs) ==
    /\ t \in Terms(x)
    /\ installs => IsUnchanged(exchange[x].note, t)
    /\ LET n == owner[t]
           new == IF installs THEN {[note |-> exchange[x].note, response |-> exchange[x].response]} ELSE {}
       IN  /\ node' = [node EXCEPT ![n].generation = @ + 1, ![n].entries = new, ![n].onDisk = @ \cup new]
           /\ NewUpdate(u, x, n, node[n].onDisk \ new)
    /\ UNCHANGED <<owner, route, request, exchange>>

(* The generation rises first, so whatever is installed from now on is no  *)
(* older than the observation.  The entry stays until Store.               *)
Invalidate(u, x, n) ==
    /\ \E t \in Terms(x) : owner[t] = n
    /\ node' = [node EXCEPT ![n].generation = @ + 1]
    /\ NewUpdate(u, x, n, {entry \in node[n].onDisk : entry.response.etag # exchange[x].response.etag})
    /\ UNCHANGED <<owner, route, request, exchange>>

Store(u, isSynced) ==
    /\ u \in DOMAIN update
    /\ exchange[update[u].exchange].isDurable => isSynced
    /\ node' = [node EXCEPT ![update[u].node].entries = @ \ update[u].outdated,
                            ![update[u].node].onDisk = IF isSynced THEN @ \ update[u].outdated ELSE @]
    /\ exchange' = [exchange EXCEPT ![update[u].exchange].isStored = TRUE]
    /\ update' = Only(update, DOMAIN update \ {u})
    /\ UNCHANGED <<owner, route, request>>

-----------------------------------------------------------------------------
(* May a client learn what the origin has said?  If the owner or its disk  *)
(* fails, a term that began after the response does as well as Store.      *)
MayShow(x) ==
    \/ exchange[x].isStored
    \/ \E old, new \in Terms(x) : old < new

MayAnswer(r, response, isStale) ==
    IF isStale THEN response \in request[r].stale
    ELSE \/ response \in request[r].hits
         \/ \E x \in request[r].awaits : MayShow(x) /\ exchange[x].response = response

-----------------------------------------------------------------------------
(* The entry is evicted, or the node stops tracking the key's generation.  *)
(* The key then has the floor, which all such keys share.                  *)
Drop(n, floor) ==
    /\ floor >= node[n].generation
    /\ \E left \in SUBSET node[n].entries : node' = [node EXCEPT ![n].generation = floor, ![n].entries = left]
    /\ UNCHANGED <<owner, route, request, exchange, update>>

(* A kill or a power cut, perhaps too brief for the term to end.           *)
Restart(n) ==
    /\ node' = [node EXCEPT ![n].process = @ + 1, ![n].generation = 0, ![n].entries = node[n].onDisk]
    /\ update' = Only(update, {u \in DOMAIN update : update[u].node # n})
    /\ UNCHANGED <<owner, route, request, exchange>>
=============================================================================
