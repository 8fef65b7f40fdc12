------------------------------- MODULE KeptMC -------------------------------
(****************************************************************************)
(* TieringMC with heads that keep the objects which they have replaced      *)
(* (Order).  A node ships the oldest kept generation instead of the chosen  *)
(* one, until a change of the register releases it.  So a round may begin   *)
(* for an old generation, but never for one before a generation that the    *)
(* origin has had.  That is all that finalization needs.                    *)
(*                                                                          *)
(* A write keeps any of the earlier objects here, even one that is shipped: *)
(* its coordinator may lack the record.  Shippers must be empty, because    *)
(* ReadDue takes the place of ReadHead.                                     *)
(****************************************************************************)
EXTENDS TieringMC

VARIABLE kept  \* the generations that the newest head keeps

Chain == kept \cup {newest}
Due == {generation \in Chain : \A other \in Chain : generation <= other}

ReadDue(n) ==
    /\ newest > 0
    /\ round[n] = NoRound
    /\ \E generation \in Due : round' = [round EXCEPT ![n] = [generation |-> generation, since |-> {}]]
    /\ UNCHANGED <<tieringVars, newest, has, evicted, forgot, origin, requests, calm, reached, undone, early>>
    /\ UNCHANGED <<copied, ended, kept>>

Release(n) ==
    /\ \E generation \in Due \cap kept : Max(knows[n], archived[n]) >= generation /\ kept' = kept \ {generation}
    /\ UNCHANGED allVars

Keep == IF newest' = newest THEN UNCHANGED kept ELSE kept' \in SUBSET {g \in Chain : g > 0 /\ ~IsDeleted(g)}

KeptNext == (MCNext /\ Keep) \/ \E n \in Node : ReadDue(n) \/ Release(n)
KeptSpec == MCInit /\ kept = {} /\ [][KeptNext]_<<allVars, kept>>
KeptView == <<View, kept>>

THEOREM ShippingKeptHeadsLosesNothing == KeptSpec => [](NothingLost /\ NothingUndone /\ ConvergesWhenQuiet)

THEOREM NoKeptHeadUndoesWhatIsFinalized == KeptSpec => [](FinalizedStays /\ EvictedStays)
=============================================================================
