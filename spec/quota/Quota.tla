------------------------------- MODULE Quota -------------------------------
(***************************************************************************)
(* A bucket's quota, as one node enforces it                               *)
(* (impl/services/objects/quotas.py). The node measures the bucket by      *)
(* listing it, and adds the writes that it has admitted since. The         *)
(* difficulty is "since": a list takes time, and may or may not see a      *)
(* write that runs beside it.                                              *)
(*                                                                         *)
(* Theirs are the writes of other nodes, which that node cannot count. The *)
(* nodes therefore apply the same rule once more to a register that they   *)
(* share, with all writes as Ours (quota_shares.py). The leases on claims  *)
(* in that register are not modelled.                                      *)
(*                                                                         *)
(* Each write makes one object of its own. Not modelled are overwrites,    *)
(* and a write that takes effect after its request has ended.              *)
(***************************************************************************)
EXTENDS FiniteSets, Naturals

CONSTANTS Ours,     \* the writes through this node
          Theirs,   \* those through other nodes
          Limit

VARIABLES stored,   \* the objects in the bucket
          phase,    \* of each write
          measured, \* what the last list has counted
          admitted, \* our writes that this count may lack
          list,     \* the list in progress
          unseen    \* for the properties: their writes since the last finished list began

vars == <<stored, phase, measured, admitted, list, unseen>>

Write == Ours \cup Theirs
Running == {w \in Ours : phase[w] \in {"reserved", "written"}}
NoList == [on |-> FALSE, over |-> 0, certain |-> {}]

Init == /\ stored = {} /\ unseen = {}
        /\ phase = [w \in Write |-> "new"]
        /\ measured = 0 /\ admitted = 0
        /\ list = NoList

Reserve(w) ==
    /\ phase[w] = "new"
    /\ measured + admitted < Limit
    /\ phase' = [phase EXCEPT ![w] = "reserved"]
    /\ admitted' = admitted + 1
    /\ UNCHANGED <<stored, measured, list, unseen>>

Store(w) ==
    /\ phase[w] = IF w \in Ours THEN "reserved" ELSE "new"
    /\ phase' = [phase EXCEPT ![w] = "written"]
    /\ stored' = stored \cup {w}
    /\ unseen' = unseen \cup ({w} \cap Theirs)
    /\ UNCHANGED <<measured, admitted, list>>

(* The request ends, whether it has written or not. Its reservation stays. *)
End(w) ==
    /\ w \in Running
    /\ phase' = [phase EXCEPT ![w] = "over"]
    /\ UNCHANGED <<stored, measured, admitted, list, unseen>>

Delete(w) ==
    /\ w \in stored
    /\ stored' = stored \ {w}
    /\ UNCHANGED <<phase, measured, admitted, list, unseen>>

(* Only the writes that are over by now are sure to be in this list. *)
BeginList ==
    /\ ~list.on
    /\ list' = [on |-> TRUE, over |-> admitted - Cardinality(Running), certain |-> stored]
    /\ UNCHANGED <<stored, phase, measured, admitted, unseen>>

(* It has seen what was there all the time, and any of the rest. *)
EndList ==
    /\ list.on
    /\ measured' \in Cardinality(list.certain \cap stored) .. Cardinality(list.certain \cup stored)
    /\ admitted' = admitted - list.over
    /\ unseen' = unseen \ list.certain
    /\ list' = NoList
    /\ UNCHANGED <<stored, phase>>

Next == \/ \E w \in Ours : Reserve(w) \/ End(w)
        \/ \E w \in Write : Store(w) \/ Delete(w)
        \/ BeginList \/ EndList

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* With one node, the quota is exact. *)
OursStayWithin == Cardinality(stored \cap Ours) <= Limit

(* A write is admitted only if it fits beside all that the node can know. *)
AdmitsOnlyWhatFits ==
    [][\A w \in Ours : phase[w] = "new" /\ phase'[w] = "reserved"
           => Cardinality(stored \ unseen) < Limit]_vars

THEOREM OnlyOtherNodesOvershootAQuota == Spec => []OursStayWithin /\ AdmitsOnlyWhatFits
=============================================================================
