------------------------------ MODULE Records ------------------------------
(***************************************************************************)
(* The versions of one key at its origin.  Each has a record and a body    *)
(* below the reserved prefix, and the current one is also the ordinary     *)
(* object under the key.  No request changes two of these, and the site    *)
(* may be lost at any step: so the invariants are about Recovered, the     *)
(* versions that a new site would find now.                                *)
(*                                                                         *)
(* The null version is written before versioning is enabled, and is only   *)
(* an ordinary object at first.  The head and the registers of its         *)
(* versions are atomic here, and Tiering has the shipments of each one.    *)
(* Of late requests, this module keeps those that create a record again.   *)
(* The code is in impl/origin/exclusive/shipping/versions, and in Shipper.          *)
(***************************************************************************)
EXTENDS Integers

CONSTANT Last   \* the versions are 1..Last, in the order of their writes

VARIABLES
    watched,     \* the one version that is locked, evicted or acknowledged: no invariant needs two
    written,     \* the number of writes
    versions,    \* those that the cluster has
    locked,      \* those that no client can remove
    evicted,     \* those whose bodies are on no disk
    records,     \* the versions that have a record at the origin
    bodies,      \* the same for bodies
    object,      \* the version in the ordinary object, or Nothing
    creations,   \* the records for which a request may still arrive
    durable,     \* the versions that were acknowledged with write-through, or reported as shipped
    successor    \* the current version right after the removal of the watched one, or Nothing

cluster == <<watched, written, versions, locked, evicted, successor>>
origin == <<records, bodies, object, creations>>
vars == <<cluster, origin, durable>>

Nothing == 0
Null == 1
Newest(set) == IF set = {} THEN Nothing ELSE CHOOSE v \in set : \A w \in set : w <= v
Current == Newest(versions)
HasRecords == written > Null

(* Records decide if there are any: a late request may have brought back an older object. *)
Recovered == IF records # {} THEN records ELSE {object} \ {Nothing}

Init ==
    /\ watched \in 1..Last
    /\ written = 0
    /\ versions = {} /\ locked = {} /\ evicted = {} /\ durable = {}
    /\ records = {} /\ bodies = {} /\ creations = {}
    /\ object = Nothing
    /\ successor = Nothing

-----------------------------------------------------------------------------
(* A body that only the ordinary object has is brought back before it is hidden. *)
Write ==
    /\ written < Last
    /\ written' = written + 1
    /\ versions' = versions \cup {written'}
    /\ locked' \in {locked, locked \cup ({written'} \cap {watched})}
    /\ evicted' = evicted \cap records
    /\ UNCHANGED <<watched, successor, origin, durable>>

Remove(v) ==
    /\ v \in versions \ locked
    /\ versions' = versions \ {v}
    /\ successor' = IF v = watched THEN Newest(versions') ELSE successor
    /\ UNCHANGED <<watched, written, locked, evicted, origin, durable>>

IsShipped(v) == IF HasRecords THEN v \in records ELSE object = v

Acknowledge(v) ==
    /\ v \in versions /\ IsShipped(v)
    /\ durable' = durable \cup {v}
    /\ UNCHANGED <<cluster, origin>>

Evict(v) ==
    /\ IsShipped(v) /\ v \in versions
    /\ evicted' = evicted \cup {v}
    /\ UNCHANGED <<watched, written, versions, locked, successor, origin, durable>>

-----------------------------------------------------------------------------
ShipBody(v) ==
    /\ HasRecords /\ v \in versions
    /\ bodies' = bodies \cup {v}
    /\ UNCHANGED <<cluster, records, object, creations, durable>>

(* Without a record, the null version is lost with the object, or hidden by any other record. *)
NullIsSafe == Null \in versions => Null \in records

ShipRecord(v) ==
    /\ v \in versions \cap bodies
    /\ v # Null => NullIsSafe
    /\ creations' = creations \cup {v}
    /\ UNCHANGED <<cluster, records, bodies, object, durable>>

Arrive(v) ==
    /\ v \in creations
    /\ records' = records \cup {v}
    /\ UNCHANGED <<cluster, bodies, object, creations, durable>>

Expire(v) ==
    /\ creations' = creations \ {v}
    /\ UNCHANGED <<cluster, records, bodies, object, durable>>

(* It may precede its own record. *)
ShipObject ==
    /\ HasRecords => NullIsSafe
    /\ object' = Current
    /\ UNCHANGED <<cluster, records, bodies, creations, durable>>

IsHeadShipped == object = Current /\ Current \in records \cup {Nothing}

DeleteRecord(v) ==
    /\ v \in records \ versions
    /\ IsHeadShipped
    /\ records' = records \ {v}
    /\ UNCHANGED <<cluster, bodies, object, creations, durable>>

(* Part of the Finalize of Tiering: no request for the record is alive. *)
DeleteBody(v) ==
    /\ v \notin versions \cup records
    /\ v \notin creations
    /\ bodies' = bodies \ {v}
    /\ UNCHANGED <<cluster, records, object, creations, durable>>

Next ==
    \/ Write \/ ShipObject \/ Acknowledge(watched) \/ Evict(watched)
    \/ \E v \in 1..Last :
        \/ Remove(v) \/ ShipBody(v) \/ ShipRecord(v)
        \/ Arrive(v) \/ Expire(v) \/ DeleteRecord(v) \/ DeleteBody(v)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
LockedIsRecovered == durable \cap locked \subseteq Recovered

DurableIsRecovered == durable \cap versions \subseteq Recovered

RecordsHaveBodies == records \subseteq bodies

(* With write-back, a client that writes a version and removes the old one is left with either. *)
ReplacedOrSuccessor ==
    \A v \in durable : v < successor /\ successor \in versions => Newest(Recovered) >= v

EvictedIsAtOrigin == evicted \cap versions \subseteq IF HasRecords THEN bodies ELSE {object}

THEOREM NoVersionIsLostWithTheSite ==
    Spec => [](LockedIsRecovered /\ DurableIsRecovered /\ RecordsHaveBodies /\ ReplacedOrSuccessor)

THEOREM NoEvictedVersionIsLost == Spec => []EvictedIsAtOrigin
=============================================================================
