------------------------------- MODULE SitesMC ------------------------------
(***************************************************************************)
(* Two clusters that share nothing but the origin.  To each, the other is  *)
(* a foreign writer, so the other models need only one.                    *)
(***************************************************************************)
EXTENDS Integers, Sequences

CONSTANTS Node, Client, Object, Headers, Request, TermNumber, Generation, Time, Age
CONSTANTS Kinds, Events, ReplicaSets, ETag, Ttl, ServesStale, RequestsMax, ConcurrentMax, EventsMax

VARIABLES
    origin, now,
    ttl, servesStale, waiting, replicas, node, request, client, shown, spent,
    ttl2, servesStale2, waiting2, replicas2, node2, request2, client2, shown2, spent2

Text == STRING

here == <<ttl, servesStale, waiting, replicas, node, request, client, shown, spent>>
there == <<ttl2, servesStale2, waiting2, replicas2, node2, request2, client2, shown2, spent2>>

Here == INSTANCE CacheMC
There == INSTANCE CacheMC WITH ttl <- ttl2, servesStale <- servesStale2, waiting <- waiting2,
                               replicas <- replicas2, node <- node2, request <- request2,
                               client <- client2, shown <- shown2, spent <- spent2

Init == Here!MCInit /\ There!MCInit
Urgent == (Here!Urgent /\ UNCHANGED there) \/ (There!Urgent /\ UNCHANGED here)
Unhurried == (Here!Unhurried /\ UNCHANGED there) \/ (There!Unhurried /\ UNCHANGED here)
Next == IF ENABLED Urgent THEN Urgent ELSE Unhurried
Spec == Init /\ [][Next]_<<origin, now, here, there>>

(* With a Ttl of 0, each answer was current at some time during its        *)
(* request.                                                                *)
Linearizable == Ttl = 0 => Here!WithinTtl /\ There!WithinTtl
NoLostUpdate == \A v \in 2..Len(origin) : origin[v].ifMatch \in {Here!Unknown, origin[v - 1].etag}

THEOREM RevalidatedReadsAreLinearizableAcrossSites == Spec => []Linearizable
THEOREM ConditionalWritesAreExactAcrossSites == Spec => []NoLostUpdate
=============================================================================
