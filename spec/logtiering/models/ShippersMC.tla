----------------------------- MODULE ShippersMC -----------------------------
(***************************************************************************)
(* Shippers that take only some steps of Next, in the order in which the   *)
(* code takes them.  These models reach longer behaviours than those of    *)
(* LogTieringMC, and show that the lag ends.                               *)
(***************************************************************************)
EXTENDS LogTiering

CONSTANTS LogMax, RunsMax, VersionMax

NextRun(t, first, last) == [first |-> first, last |-> last, term |-> t, number |-> shipper[t].numbered + 1]
MaySend(t) == Len(manifests) < VersionMax /\ \A m \in sent : m.term # t \/ shipper[t].held = NotHeld
Lands == \E m \in sent : Manifest(m)

Start(entries, released) ==
    /\ log = entries /\ trimmed = 0 /\ lwm = released /\ settings = {} /\ decided = <<>>
    /\ stored = {} /\ manifests = <<>> /\ sent = {} /\ shipper = <<>>
    /\ node = [n \in Node |-> Empty]
    /\ acked = {} /\ request = <<>>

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
           \/ Ship(t, {r})
           \/ \E i \in DOMAIN Held(t).runs, j \in DOMAIN Held(t).runs : i < j /\ Compact(t, r, i, j, Held(t).floor)

Shippers ==
    \/ \E n \in Node, t \in Term : t <= Max(Terms) + 1 /\ Elect(n, t)
    \/ Lands
    \/ \E r \in Pending : (r \notin shipper[r.term].uploaded /\ Upload(r)) \/ Drop(r)
    \/ \E t \in Terms :
           \/ shipper[t].held = NotHeld /\ MaySend(t) /\ Fence(t, Len(manifests))
           \/ \E v \in DOMAIN manifests : shipper[t].held = NotHeld /\ Hold(t, v)
           \/ Seals(t) \/ Proposes(t)
           \/ \E r \in stored : Collect(t, r.term, r.number)

AnyEntry == CHOOSE entry \in Entry : TRUE
ShippersSpec == Start([s \in 1..(LogMax + 1) |-> AnyEntry], LogMax) /\ [][Shippers]_vars

-----------------------------------------------------------------------------
(* One shipper, whose origin fails for a while.                            *)

Works ==
    \/ \E n \in Node : Elect(n, 1) \/ (node[n].known < Len(manifests) /\ Advance(n, Len(manifests)))
    \/ \E n \in Node : Trim(n, Hwm(Known(n))) /\ trimmed' > trimmed
    \/ lwm < Len(log) /\ Release(Len(log), TRUE)
    \/ Lands
    \/ \E t \in Terms :
           \/ shipper[t].held = NotHeld /\ sent = {} /\ (Hold(t, Len(manifests)) \/ (manifests = <<>> /\ Fence(t, 0)))
           \/ /\ shipper[t].held # NotHeld
              /\ \/ Pending = {} /\ Seal(NextRun(t, Hwm(Held(t)) + 1, lwm))
                 \/ \E r \in Pending : IF r.last <= Hwm(Held(t)) THEN Drop(r) ELSE Upload(r) \/ Ship(t, {r})

(* An upload fails; or the answer to a manifest is lost, and it fences.    *)
Fails ==
    \/ \E r \in Pending : r.number < RunsMax /\ Drop(r)
    \/ \E t \in Terms : shipper[t].held = NotHeld /\ Len(manifests) < VersionMax /\ Fence(t, Len(manifests))

Grows ==
    /\ Len(log) < LogMax
    /\ ReadForWrite(AnyEntry.write, AnyEntry.key, Len(log), Len(log)) \/ AppendEntry(AnyEntry, Len(log), trimmed)

ProgressSpec == /\ Start(<<>>, 0) /\ [][Works \/ Fails \/ Grows]_vars
                /\ WF_vars(Works)

LagEnds == <>[](trimmed = Len(log))

THEOREM OnlyWhatIsReleasedIsShipped == ShippersSpec => []HwmBelowLwm
THEOREM TheOriginHasNoGapAndNoOverlap == ShippersSpec => [](Chained /\ NamedIsStored /\ HwmOnlyRises)
THEOREM FormerShippersAreFenced == ShippersSpec => []OneShipper
THEOREM TheLagEndsWhenTheOriginIsBack == ProgressSpec => LagEnds
=============================================================================
