------------------------------- MODULE CacheMC ------------------------------
(***************************************************************************)
(* Cache with an origin, a foreign writer, a clock and clients, and the    *)
(* promises of docs/operate/cache.md.  A missing object is an ETag like    *)
(* any other.  Each version has headers of its own, which are its number.  *)
(*                                                                         *)
(* These models take only some steps of Next, in the order in which the    *)
(* code takes them.  They therefore reach longer behaviours than those of  *)
(* AnyCacheMC.                                                             *)
(*                                                                         *)
(* A write that is never acknowledged is a foreign one, whenever it        *)
(* arrives.  A failed condition and a read past the cache are a "miss".    *)
(***************************************************************************)
EXTENDS Cache, Integers, Sequences

CONSTANTS
    Kinds,          \* of "hit", "miss", "list", "write", "swap" (with If-Match) and "copy" (with an unknown result)
    Events,         \* of "foreign", "tick", "reassign", "restart" and "drop"
    ReplicaSets, ETag, Ttl, ServesStale,
    RequestsMax, ConcurrentMax, EventsMax

VARIABLES
    origin,     \* the key's versions, in order
    now,
    client,     \* [id -> a request in progress, with what the cluster had shown when it began]
    shown,      \* the newest versions that the cluster has shown at all, shown with their headers, and written
    spent       \* how many requests and events there have been

ghosts == <<origin, now, client, shown, spent>>

Text == STRING
Forever == EventsMax + 1
Min(S) == CHOOSE x \in S : \A y \in S : x <= y
Described(v) == [object |-> origin[v].etag, headers |-> ToString(v)]
Listed(v) == [object |-> origin[v].etag, headers |-> Unknown]
Current == Described(Len(origin))
Write(ifMatch) == \E etag \in ETag : origin' = Append(origin, [etag |-> etag, at |-> now, ifMatch |-> ifMatch])

MCInit ==
    /\ Init /\ now = 0 /\ client = <<>> /\ spent = [requests |-> 0, events |-> 0]
    /\ origin = <<[etag |-> CHOOSE etag \in ETag : TRUE, at |-> 0, ifMatch |-> Unknown]>>
    /\ shown = [listed |-> 1, described |-> 1, written |-> 1]

-----------------------------------------------------------------------------
(* A "hit" is a read or a list that is answered from the index.  Each      *)
(* other kind is an exchange, whose `version' is that of its response.     *)
IsWrite(kind) == kind \in {"write", "swap", "copy"}
Hits == {r \in DOMAIN client : client[r].kind = "hit"}
Exchanges == DOMAIN client \ Hits
ReplicasOf(r) == UNION {replicas[t] : t \in Terms(r)}

(* An id that nothing names any more is as good as a new one.              *)
Named ==
    LET naming == UNION ({node[n].onDisk : n \in Node} \cup {request[r].reports : r \in DOMAIN request})
    IN  DOMAIN request \cup {each.installer : each \in naming}

Start(kind) ==
    LET r == Min((1..RequestsMax) \ Named) IN
    /\ spent.requests < RequestsMax /\ Cardinality(DOMAIN client) < ConcurrentMax
    /\ Begin(r, IF ServesStale THEN Forever ELSE Ttl)
    /\ client' = client @@ (r :> ([kind |-> kind, isAnswered |-> FALSE] @@
                                  IF kind = "hit" THEN [at |-> now, version |-> Len(origin), shown |-> shown]
                                  ELSE [version |-> 0, expected |-> origin[shown.listed].etag]))
    /\ spent' = [spent EXCEPT !.requests = @ + 1]
    /\ UNCHANGED <<origin, now, shown>>

AtReplica(r) ==
    /\ ~IsWritingBack(r)
    /\ \E t \in Terms(r), n \in ReplicasOf(r) \ {report.node : report \in request[r].reports} :
           \E entry \in node[n].entries : Read(r, n, t, entry.state, now)
    /\ UNCHANGED ghosts

(* A reader writes back only what it cannot answer at once.                *)
WriteBackOrDeliver(r) ==
    /\ ~client[r].isAnswered
    /\ \/ \E report \in request[r].reports : WriteBack(r, report.state)
       \/ \E report \in request[r].reports : WriteBack(r, [report.state EXCEPT !.headers = Unknown])
       \/ \E n \in ReplicasOf(r) \ request[r].stored : Publish(r, n, FALSE)
    /\ UNCHANGED ghosts

NoteOrDispatch(x) ==
    LET missing == ReplicasOf(x) \ DOMAIN request[x].notes IN
    /\ ~request[x].isSent
    /\ \E t \in Terms(x) : IF missing = {} THEN Dispatch(x) ELSE Note(x, CHOOSE n \in missing : TRUE, t, now)

AtOrigin(x) ==
    /\ CASE client[x].kind = "swap" -> Current.object = client[x].expected /\ Write(client[x].expected)
         [] client[x].kind \in {"write", "copy"} -> Write(Unknown)
         [] OTHER -> UNCHANGED origin
    /\ Ask(x, CASE client[x].kind = "list" -> [Current EXCEPT !.headers = Unseen]
                [] client[x].kind = "copy" -> [object |-> Unknown, headers |-> Unknown]
                [] OTHER -> Current')
    /\ client' = [client EXCEPT ![x].version = Len(origin'), ![x].expected = Unknown]
    /\ UNCHANGED <<now, shown, spent>>

Deliver(x) ==
    /\ \/ \E n \in ReplicasOf(x) \ request[x].stored : Publish(x, n, MayInstall(x, n))
       \/ client[x].version > 0 /\ Route(x, Term)
    /\ UNCHANGED ghosts

Event(event) ==
    /\ spent.requests \in 1..(RequestsMax - 1)
    /\ spent.events < EventsMax /\ spent' = [spent EXCEPT !.events = @ + 1]
    /\ IF event = "foreign" THEN Write(Unknown) ELSE UNCHANGED origin
    /\ now' = IF event = "tick" THEN now + 1 ELSE now
    /\ CASE event = "reassign" -> \E nodes \in ReplicaSets : Reassign(Term + 1, nodes)
         [] event = "restart" -> \E n \in Node : Restart(n)
         [] event = "drop" -> \E n \in Node : \E floor \in 0..(node[n].generation + 1) : Drop(n, floor)
         [] OTHER -> UNCHANGED vars
    /\ UNCHANGED <<client, shown>> /\ <<vars, origin, now>>' # <<vars, origin, now>>

-----------------------------------------------------------------------------
(* The versions with whose headers a hit may be answered now, and those    *)
(* that it may list.  A client cannot tell versions with one ETag apart.   *)
Readable(r) == {v \in DOMAIN origin : MayAnswer(r, Described(v))}
Listable(r) == {v \in DOMAIN origin : MayAnswer(r, Listed(v))}
NotOlder(r) == {v \in Listable(r) : v >= client[r].shown.listed}

Record(listed, described, written) ==
    shown' = [listed |-> Max({shown.listed, listed}), described |-> Max({shown.described} \cup described),
              written |-> Max({shown.written} \cup written)]

Respond(r) ==
    LET v == client[r].version IN
    /\ ~client[r].isAnswered /\ client' = [client EXCEPT ![r].isAnswered = TRUE]
    /\ IF r \in Hits THEN NotOlder(r) # {} /\ Record(Min(NotOlder(r)), Readable(r), {})
       ELSE /\ MayShow(r)
            /\ Record(v, IF client[r].kind = "list" THEN {} ELSE {v}, IF IsWrite(client[r].kind) THEN {v} ELSE {})
    /\ UNCHANGED <<vars, origin, now, spent>>

Forget(r) ==
    /\ client[r].isAnswered /\ End(r)
    /\ client' = [other \in DOMAIN request' |-> client[other]]
    /\ UNCHANGED <<origin, now, shown, spent>>

(* These steps are taken as soon as they can be.  An early answer only     *)
(* promises more, and an early route is only more out of date.  A replica  *)
(* does nothing else between Publish and Store.                            *)
Urgent ==
    \/ /\ \/ IF ttl # Ttl THEN SetTtl(Ttl, ServesStale) ELSE Reassign(1, CHOOSE nodes \in ReplicaSets : TRUE)
          \/ \E r \in DOMAIN request, t \in DOMAIN replicas : Terms(r) = {} /\ Route(r, t)
          \/ \E x \in Exchanges : NoteOrDispatch(x)
          \/ \E r \in DOMAIN request, n \in Node : Store(r, n, MustSync(r, n))
       /\ UNCHANGED ghosts
    \/ \E r \in DOMAIN client : Respond(r)
    \/ \E x \in Exchanges : ReplicasOf(x) \subseteq request[x].stored /\ Forget(x)

(* Nothing observes the last request, so it is a hit.                      *)
Unhurried ==
    \/ \E kind \in IF spent.requests = RequestsMax - 1 THEN {"hit"} ELSE Kinds : Start(kind)
    \/ \E r \in Hits : AtReplica(r) \/ WriteBackOrDeliver(r)
    \/ \E x \in Exchanges : AtOrigin(x) \/ Deliver(x)
    \/ \E r \in DOMAIN client : spent.requests < RequestsMax /\ Forget(r)
    \/ \E event \in Events : Event(event)

MCNext == IF ENABLED Urgent THEN Urgent ELSE Unhurried

MCSpec == MCInit /\ [][MCNext]_<<vars, ghosts>>

-----------------------------------------------------------------------------
(* An exchange shows what the origin had during the request, so the        *)
(* promises need only be checked for hits.                                 *)
IsNotOlderThan(r, listed, described) ==
    /\ Listable(r) # {} => Max(Listable(r)) >= listed
    /\ \A v \in Readable(r) : v >= described

OwnWrites == \A r \in Hits : IsNotOlderThan(r, client[r].shown.written, client[r].shown.written)

Monotonic == \A r \in Hits : IsNotOlderThan(r, client[r].shown.listed, client[r].shown.described)

(* The answer was still current less than Ttl before the request began,    *)
(* or, for a Ttl of 0, at some time after.  Only in an outage may a read   *)
(* get older headers, of an object that a list has shown since.            *)
WithinTtl ==
    ~ServesStale => \A r \in Hits :
        LET oldest == Min({v \in DOMAIN origin : v < client[r].version => origin[v + 1].at > client[r].at - Ttl})
        IN  /\ IsNotOlderThan(r, oldest, IF "list" \in Kinds THEN 1 ELSE oldest)
            /\ \A v \in DOMAIN origin : MayAnswerRead(r, Described(v)) => v >= oldest

THEOREM OwnWritesAreSeenAtOnceEvenInAnOutage == MCSpec => []OwnWrites
THEOREM NoReadOrListIsOlderThanAnEarlierResponse == MCSpec => []Monotonic
THEOREM ForeignWritesAreSeenWithinTheTimeToLive == MCSpec => []WithinTtl
=============================================================================
