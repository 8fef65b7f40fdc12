---------------------------- MODULE LateRotation ----------------------------
(***************************************************************************)
(* In KeyRotation, the worker acts on the canary as it is. The code reads  *)
(* it earlier, and another rotation may begin in between. These are the    *)
(* two steps that this adds; the promises hold with them, too.             *)
(***************************************************************************)
EXTENDS KeyRotation

(* The pass is only for the keys that were retiring before its grace period. *)
StartLate(keys) ==
    /\ keys # {} /\ keys \subseteq In("retiring") /\ keys # In("retiring")
    /\ \A w \in inFlight : w.key \notin keys
    /\ worker' = [Idle EXCEPT !.keys = keys, !.left = Path]
    /\ UNCHANGED <<canary, stored, inFlight, writes>>

(* The new key was still active when it sealed, during this pass. *)
ResealLate(p, k) ==
    /\ worker.read[p] # Nothing /\ stored[p] = worker.read[p]
    /\ k \in In("retiring") \ worker.keys
    /\ stored' = [stored EXCEPT ![p].key = k]
    /\ worker' = [worker EXCEPT !.read[p] = Nothing, !.left = @ \ {p}]
    /\ UNCHANGED <<canary, inFlight, writes>>

LateNext == Next \/ (\E keys \in SUBSET Key : StartLate(keys)) \/ \E p \in Path, k \in Key : ResealLate(p, k)

LateSpec == Init /\ [][LateNext]_vars

THEOREM LateStepsKeepEachBodyReadable == LateSpec => [](CanaryNamesEveryNeededKey /\ EveryBodyHasItsDataKey)
=============================================================================
