------------------------------- MODULE CacheMC ------------------------------
(***************************************************************************)
(* Cache with an origin, a foreign writer, a clock and clients, and the    *)
(* promises of docs/operate/cache.md.  Responses carry the number of their *)
(* version, which only the promises look at.                               *)
(*                                                                         *)
(* A write that is never acknowledged is a foreign one, whenever it        *)
(* arrives.  A failed condition and a lost response are a "bypass".        *)
(***************************************************************************)
EXTENDS Cache, Integers, Sequences, FiniteSets

CONSTANTS
    Kinds,          \* of "read", "write", "swap" (a write with If-Match), "copy", "bypass" and "list"
    Events,         \* of "foreign", "tick", "reassign", "restart" and "drop"
    ETag, Ttl, ServesStale,
    RequestsMax, ConcurrentMax, EventsMax

VARIABLES
    origin,     \* the key's versions, in order
    now,
    client,     \* [id -> a request in progress, with what the cluster had shown when it began]
    shown,      \* the newest versions that the cluster has answered with, listed and written
    spent       \* how many requests and events there have been

ghosts == <<origin, now, client, shown, spent>>

Current == [etag |-> origin[Len(origin)].etag, version |-> Len(origin)]
Write(ifMatch) == \E etag \in ETag : origin' = Append(origin, [etag |-> etag, at |-> now, ifMatch |-> ifMatch])

MCInit ==
    /\ Init /\ now = 0 /\ client = <<>> /\ spent = [requests |-> 0, events |-> 0]
    /\ origin = <<[etag |-> CHOOSE etag \in ETag : TRUE, at |-> 0, ifMatch |-> Unknown]>>
    /\ shown = [answered |-> 1, listed |-> 1, written |-> 1]

-----------------------------------------------------------------------------
(* Request r has the exchange -r.  `called' are the terms in which that    *)
(* has been published.                                                     *)
IsWrite(kind) == kind \in {"write", "swap", "copy"}

Start(kind) ==
    LET r == Max((1..ConcurrentMax) \ DOMAIN client) IN
    /\ spent.requests < RequestsMax /\ Cardinality(DOMAIN client) < ConcurrentMax
    /\ IF kind = "copy" THEN Write(Unknown) ELSE UNCHANGED origin
    /\ IF kind \in {"read", "probe", "write", "swap"} THEN Begin(r)
       ELSE Observe(-r, IF kind = "list" THEN Current.etag ELSE Unknown, ServesStale /\ IsWrite(kind))
    /\ client' = client @@ (r :> [kind |-> kind, at |-> now, current |-> Len(origin'), shown |-> shown,
                                  called |-> {}, isAnswered |-> FALSE])
    /\ spent' = [spent EXCEPT !.requests = @ + 1]
    /\ UNCHANGED <<now, shown>>

IsUndecided(r) == request[r].hits = {} /\ request[r].stale = {} /\ request[r].awaits = {}

(* A reader may always miss, as its entry may have been evicted.           *)
AtOwner(r) ==
    /\ IsUndecided(r)
    /\ \E t \in Terms(r) :
           \/ request[r].found = {} /\ client[r].kind # "probe" /\ Note(r, t, -r, now)
           \/ /\ ~IsWrite(client[r].kind)
              /\ \/ request[r].found = {} /\ Read(r, t)
                 \/ \E x \in DOMAIN exchange :
                        request[r].found = {} /\ client[-x].kind = "read" /\ Join(r, t, x, now - Ttl)
                 \/ \E entry \in request[r].found :
                        Hit(r, t, entry.response, now - Ttl) \/ (ServesStale /\ ServeStale(r, t, entry.response))
    /\ UNCHANGED ghosts

AtOrigin(r) ==
    LET expected == origin[client[r].shown.answered].etag IN
    /\ CASE client[r].kind = "write" -> Write(Unknown)
         [] client[r].kind = "swap" -> Current.etag = expected /\ Write(expected)
         [] OTHER -> UNCHANGED origin
    /\ Ask(-r, Current', ServesStale /\ IsWrite(client[r].kind))
    /\ UNCHANGED <<now, client, shown, spent>>

Deliver(r) ==
    /\ \E t \in Terms(-r) \ client[r].called :
           /\ IF r \in DOMAIN request THEN Publish(<<r, t>>, -r, t, IsUnchanged(exchange[-r].note, t))
              ELSE Invalidate(<<r, t>>, -r, owner[t])
           /\ client' = [client EXCEPT ![r].called = @ \cup {t}]
    /\ UNCHANGED <<origin, now, shown, spent>>

Internal ==
    /\ \/ \E x \in DOMAIN exchange : Route(x, Term)
       \/ \E u \in DOMAIN update : Store(u, exchange[update[u].exchange].isDurable)
    /\ UNCHANGED ghosts

Event(event) ==
    /\ spent.requests \in 1..(RequestsMax - 1)
    /\ spent.events < EventsMax /\ spent' = [spent EXCEPT !.events = @ + 1]
    /\ IF event = "foreign" THEN Write(Unknown) ELSE UNCHANGED origin
    /\ now' = IF event = "tick" THEN now + 1 ELSE now
    /\ CASE event = "reassign" -> \E n \in Node : Reassign(Term + 1, n)
         [] event = "restart" -> Restart(owner[Term])
         [] event = "drop" -> \E floor \in 0..(node[owner[Term]].generation + 1) : Drop(owner[Term], floor)
         [] OTHER -> UNCHANGED vars
    /\ UNCHANGED <<client, shown>> /\ <<vars, origin, now>>' # <<vars, origin, now>>

-----------------------------------------------------------------------------
(* The versions that a request may be answered with now.                   *)
Answers(r, isStale) ==
    IF r \in DOMAIN request
    THEN {v \in DOMAIN origin : MayAnswer(r, [etag |-> origin[v].etag, version |-> v], isStale)}
    ELSE IF MayShow(-r) /\ ~isStale THEN {client[r].current} ELSE {}

Answer(r) ==
    /\ ~client[r].isAnswered /\ client' = [client EXCEPT ![r].isAnswered = TRUE]
    /\ \E v \in Answers(r, FALSE) \cup Answers(r, TRUE) :
           shown' = [shown EXCEPT ![IF client[r].kind = "list" THEN "listed" ELSE "answered"] = Max({@, v}),
                                  !.written = IF IsWrite(client[r].kind) THEN Max({@, v}) ELSE @]
    /\ UNCHANGED <<vars, origin, now, spent>>

Forget(r) ==
    LET Rest(f) == Only(f, DOMAIN f \ {r, -r}) IN
    /\ client[r].isAnswered /\ Terms(-r) = client[r].called
    /\ \A u \in DOMAIN update : update[u].exchange # -r
    /\ \A other \in DOMAIN Rest(request) : -r \notin request[other].awaits
    /\ client' = Rest(client) /\ route' = Rest(route) /\ request' = Rest(request) /\ exchange' = Rest(exchange)
    /\ UNCHANGED <<owner, node, update, origin, now, shown, spent>>

(* These steps are taken as soon as they can be.  An early answer only     *)
(* promises more, and an early route is only more out of date.             *)
Urgent ==
    \/ Reassign(1, CHOOSE n \in Node : TRUE) /\ UNCHANGED ghosts
    \/ \E c \in DOMAIN route, t \in DOMAIN owner : Terms(c) = {} /\ Route(c, t) /\ UNCHANGED ghosts
    \/ \E r \in DOMAIN client : Answer(r) \/ Forget(r)
    \/ \E u \in DOMAIN update : u[1] \in DOMAIN request /\ ~ServesStale /\ Store(u, FALSE) /\ UNCHANGED ghosts

(* Nothing observes the last request, so it is a probe: a read that only   *)
(* takes what the cache has.                                               *)
Unhurried ==
    \/ \E kind \in IF spent.requests = RequestsMax - 1 THEN {"probe"} ELSE Kinds : Start(kind)
    \/ \E r \in DOMAIN request : AtOwner(r) \/ AtOrigin(r)
    \/ \E r \in DOMAIN client : Deliver(r)
    \/ Internal
    \/ \E event \in Events : Event(event)

Next == IF ENABLED Urgent THEN Urgent ELSE Unhurried

Spec == MCInit /\ [][Next]_<<vars, ghosts>>

-----------------------------------------------------------------------------
HasRestarted == \E n \in Node : node[n].process > 1

(* After a restart, stale answers are bound only by the cluster's writes.  *)
Ordered(r) == Answers(r, FALSE) \cup IF HasRestarted THEN {} ELSE Answers(r, TRUE)

OwnWrites == \A r \in DOMAIN client : \A v \in Answers(r, FALSE) \cup Answers(r, TRUE) : v >= client[r].shown.written

Monotonic == \A r \in DOMAIN client : \A v \in Ordered(r) : v >= client[r].shown.answered

AsListed ==
    \A r \in DOMAIN client : \A v \in Ordered(r) :
        LET listed == client[r].shown.listed IN v >= listed \/ origin[v].etag = origin[listed].etag

(* The answer was still current less than Ttl before the request began,    *)
(* or, for a Ttl of 0, at some time after.                                 *)
WithinTtl ==
    \A r \in DOMAIN client : \A v \in Answers(r, FALSE) :
        v < client[r].current => origin[v + 1].at > client[r].at - Ttl

THEOREM OwnWritesAreSeenAtOnceEvenInAnOutage == Spec => []OwnWrites
THEOREM NoAnswerIsOlderThanAnEarlierOne == Spec => []Monotonic
THEOREM WhatWasListedCanBeRead == Spec => []AsListed
THEOREM ForeignWritesAreSeenWithinTheTimeToLive == Spec => []WithinTtl
=============================================================================
