---------------------------- MODULE LogTieringMC ----------------------------
(***************************************************************************)
(* LogTiering with bounds, and its promises.  Its three kinds of actors    *)
(* interact only through the watermarks, so each model lets one kind       *)
(* misbehave freely: shippers, a node, or clients.                         *)
(***************************************************************************)
EXTENDS LogTiering, FiniteSets

CONSTANTS Key, LogMax, TermMax, RunsMax, VersionMax

VARIABLES
    basis,      \* for each entry, the version of its key on which its writer decided
    begun,      \* for LinearRegister: operation -> how many writes the key had when it began
    replies     \* operation -> the sequence number that its answer reflects

ghosts == <<basis, begun, replies>>
all == <<vars, ghosts>>

Terms == DOMAIN shipper
Pending == UNION {shipper[t].pending : t \in Terms}
NextRun(t, first, last) == [first |-> first, last |-> last, term |-> t, number |-> shipper[t].numbered + 1]
MaySend(t) == Len(manifests) < VersionMax /\ \A m \in sent : m.term # t \/ shipper[t].held = NotHeld
Lands == \E m \in sent : Manifest(m)

Start(entries, released) ==
    /\ log = entries /\ trimmed = 0 /\ lwm = released
    /\ stored = {} /\ manifests = <<>> /\ sent = {} /\ shipper = <<>>
    /\ node = [n \in Node |-> Empty]
    /\ acked = 0 /\ request = <<>>
    /\ basis = [s \in DOMAIN entries |-> Max({before \in 1..(s - 1) : entries[before] = entries[s]})]
    /\ begun = <<>> /\ replies = <<>>

-----------------------------------------------------------------------------
(* Shippers of several terms race, with late and lost answers.             *)

(* One entry, two that straddle the LWM, or a merge of all that is shipped. *)
Seals(t) ==
    /\ shipper[t].held # NotHeld /\ shipper[t].numbered < RunsMax
    /\ LET next == 1 + Max({Hwm(Held(t))} \cup {r.last : r \in shipper[t].pending})
       IN  \/ Seal(NextRun(t, next, next)) \/ (next = lwm /\ Seal(NextRun(t, next, next + 1)))
           \/ Len(Held(t).runs) > 1 /\ \E first \in 1..2 : Seal(NextRun(t, first, Hwm(Held(t))))

Proposes(t) ==
    /\ MaySend(t) /\ shipper[t].held # NotHeld
    /\ \E r \in shipper[t].pending :
           \/ Ship(t, <<r>>)
           \/ \E i \in DOMAIN Held(t).runs, j \in DOMAIN Held(t).runs : i < j /\ Compact(t, r, i, j, Held(t).floor)

Shippers ==
    \/ \E n \in Node, t \in 1..TermMax : t <= Max(Terms) + 1 /\ Elect(n, t)
    \/ Lands
    \/ \E r \in Pending : (r \notin shipper[r.term].uploaded /\ Upload(r)) \/ Drop(r)
    \/ \E t \in Terms :
           \/ shipper[t].held = NotHeld /\ MaySend(t) /\ Fence(t, Len(manifests))
           \/ \E v \in DOMAIN manifests : shipper[t].held = NotHeld /\ Hold(t, v)
           \/ Seals(t) \/ Proposes(t)
           \/ \E r \in stored : Collect(t, r.term, r.number)

AnyKey == CHOOSE k \in Key : TRUE
ShippersSpec == Start([s \in 1..(LogMax + 1) |-> AnyKey], LogMax) /\ [][Shippers /\ UNCHANGED ghosts]_all

-----------------------------------------------------------------------------
(* A shipper that does not fail, in one step: the other models' origin.    *)

Publish(runs, floor) ==
    /\ manifests' = Append(manifests, [version |-> Len(manifests) + 1, term |-> 1, floor |-> floor, runs |-> runs])
    /\ stored' = Range(runs)
    /\ UNCHANGED <<logVars, sent, shipper, node, clientVars>>

Run(first, last) == [first |-> first, last |-> last, term |-> 1, number |-> Len(manifests) + 1]

Shipping ==
    /\ Len(manifests) < VersionMax
    /\ \/ lwm > Hwm(Current) /\ Publish(Append(Current.runs, Run(Hwm(Current) + 1, lwm)), Current.floor)
       \/ Hwm(Current) > Current.floor /\ Publish(<<Run(1, Hwm(Current))>>, Hwm(Current))

Follows(n) ==
    \/ node[n].applied >= trimmed /\ Apply(n, node[n].applied + 1)
    \/ Advance(n, Len(manifests))
    \/ \E s \in 1..LogMax : node[n].applied < trimmed /\ s >= trimmed /\ Rehydrate(n, s)

(* A node applies, purges, rehydrates, crashes and loses its disk.         *)
Nodes ==
    \/ Shipping \/ Release(lwm + 1)
    \/ \E n \in Node :
           \/ Follows(n) \/ Checkpoint(n) \/ LoseDisk(n)
           \/ \E s \in 1..LogMax : Trim(n, s) \/ Purge(n, s) \/ Keep(n, s)
           \/ \E applied \in 0..LogMax, purged \in 0..node[n].purged : Crash(n, applied, purged)

NodesSpec == (\E entries \in [1..LogMax -> Key] : entries[1] = AnyKey /\ Start(entries, 0))
             /\ [][Nodes /\ UNCHANGED ghosts]_all

-----------------------------------------------------------------------------
(* Clients write on what any node has applied, however late their request  *)
(* arrives, and read through a node that loses its disk.                   *)

Writes(k, s) == SelectSeq([i \in 1..s |-> i], LAMBDA i : log[i] = k)
Reads == {1, 2}

Clients ==
    \/ /\ Len(log) < LogMax
       /\ \E k \in Key, readAt \in 0..Len(log) : AppendEntry(k, readAt) /\ basis' = Append(basis, Newest(k, readAt))
       /\ UNCHANGED <<begun, replies>>
    \/ /\ \/ Shipping \/ Release(Len(log))
          \/ \E n \in Node : Follows(n) \/ LoseDisk(n) \/ Trim(n, Hwm(Known(n)))
       /\ UNCHANGED ghosts
    \/ /\ request = <<>> /\ Cardinality(DOMAIN begun) < Cardinality(Reads)
       /\ LET o == Cardinality(DOMAIN begun) + 1 IN Begin(o) /\ begun' = (o :> Len(Writes(AnyKey, Len(log)))) @@ begun
       /\ UNCHANGED <<basis, replies>>
    \/ /\ \E o \in DOMAIN request, n \in Node :
              Respond(o, node[n].applied) /\ replies' = (o :> node[n].applied) @@ replies
       /\ UNCHANGED <<basis, begun>>

ClientsSpec == Start(<<>>, 0) /\ [][Clients]_all

(* Each key is a linearizable register.  A write takes effect as it is     *)
(* appended, on the condition that the key still has the version on which  *)
(* it was decided.                                                         *)
Line(s) == [i \in DOMAIN Writes(AnyKey, s) |->
              LET entry == Writes(AnyKey, s)[i]
              IN  [operation |-> "put", etag |-> entry, wantedEtag |-> basis[entry],
                   condition |-> IF basis[entry] = 0 THEN "absent" ELSE "etag_is"]]

Linear == INSTANCE LinearRegister
    WITH Operation <- Reads, writes <- Line(Len(log)), responded <- [o \in DOMAIN replies |-> Line(replies[o])]

Linearizable == Linear!Spec

-----------------------------------------------------------------------------
(* One shipper, whose origin fails for a while.                            *)

Works ==
    \/ \E n \in Node : Elect(n, 1) \/ (node[n].known < Len(manifests) /\ Advance(n, Len(manifests)))
    \/ \E n \in Node : Trim(n, Hwm(Known(n))) /\ trimmed' > trimmed
    \/ lwm < Len(log) /\ Release(Len(log))
    \/ Lands
    \/ \E t \in Terms :
           \/ shipper[t].held = NotHeld /\ sent = {} /\ (Hold(t, Len(manifests)) \/ (manifests = <<>> /\ Fence(t, 0)))
           \/ /\ shipper[t].held # NotHeld
              /\ \/ Pending = {} /\ Seal(NextRun(t, Hwm(Held(t)) + 1, lwm))
                 \/ \E r \in Pending : IF r.last <= Hwm(Held(t)) THEN Drop(r) ELSE Upload(r) \/ Ship(t, <<r>>)

(* An upload fails; or the answer to a manifest is lost, and it fences.    *)
Fails ==
    \/ \E r \in Pending : r.number < RunsMax /\ Drop(r)
    \/ \E t \in Terms : shipper[t].held = NotHeld /\ Len(manifests) < VersionMax /\ Fence(t, Len(manifests))

Grows == Len(log) < LogMax /\ AppendEntry(AnyKey, Len(log))

ProgressSpec == /\ Start(<<>>, 0) /\ [][(Works \/ Fails \/ Grows) /\ UNCHANGED ghosts]_all
                /\ WF_all(Works /\ UNCHANGED ghosts)

LagEnds == <>[](trimmed = Len(log))

-----------------------------------------------------------------------------
HwmBelowLwm == Hwm(Current) <= lwm

Chained == \A i \in DOMAIN Current.runs : Current.runs[i].first = 1 + IF i = 1 THEN 0 ELSE Current.runs[i - 1].last

NamedIsStored == Range(Current.runs) \subseteq stored

OneShipper == \A v \in 2..Len(manifests) : manifests[v - 1].term <= manifests[v].term

HwmOnlyRises == \A v \in 2..Len(manifests) : Hwm(manifests[v - 1]) <= Hwm(manifests[v])

IsAtOrigin(s) == s \in Archived(Current) \/ s < Newest(log[s], Current.floor)

PurgedIsAtOrigin == \A n \in Node : \A s \in 1..node[n].purged : IsAtOrigin(s)

Recoverable == \A s \in DOMAIN log : s > trimmed \/ IsAtOrigin(s)

(* A node that finds a run missing reads the manifest again, so the        *)
(* current one is what counts.                                             *)
ReadsAreExact ==
    \A n \in Node, k \in Key : \A at \in Current.floor..node[n].applied : Found(n, Current, k, at) = Newest(k, at)

NoLostUpdate == \A s \in DOMAIN log : basis[s] = Newest(log[s], s - 1)

THEOREM OnlyWhatIsReleasedIsShipped == ShippersSpec => []HwmBelowLwm
THEOREM TheOriginHasNoGapAndNoOverlap == ShippersSpec => [](Chained /\ NamedIsStored /\ HwmOnlyRises)
THEOREM FormerShippersAreFenced == ShippersSpec => []OneShipper
THEOREM WhatIsPurgedCanBeReadFromTheOrigin == NodesSpec => []PurgedIsAtOrigin
THEOREM WhatIsAcknowledgedSurvivesAllNodes == NodesSpec => []Recoverable
THEOREM ReadsAtASequenceNumberAreExact == NodesSpec => []ReadsAreExact
THEOREM NoWriteIsDecidedOnAStaleVersion == ClientsSpec => []NoLostUpdate
THEOREM EachKeyIsALinearizableRegister == ClientsSpec => Linearizable
THEOREM TheLagEndsWhenTheOriginIsBack == ProgressSpec => LagEnds
=============================================================================
