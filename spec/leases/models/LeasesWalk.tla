----------------------------- MODULE LeasesWalk -----------------------------
(***************************************************************************)
(* Random behaviours of Leases, for the holder's side: see Walk.           *)
(***************************************************************************)
EXTENDS Leases, Walk

(* Grants arrive for the reads that were recalled, or have run out. *)
GrantLate == lease.step # "holding" /\ UNCHANGED vars

IsAwaited(r) == lease.step = "asking" /\ lease.reports[r] = NoReport

WalkInit == Init /\ step = <<"Init">>

WalkNext ==
    /\ Say([held |-> IF lease.step = "holding" THEN {lease.ballot} ELSE {}])
    /\ \/ lease.step = "none" /\ Weight(6) /\ Do(<<"Ask">>, Ask)
       \/ lease.step = "asking" /\ Do(<<"AskAgain">>, Ask)  \* a report came without a grant
       \/ Weight(2) /\ Do(<<"GrantLate", lease.step = "asking">>, GrantLate)
       \/ Weight(4) /\ Do(<<"Tick", Duration>>, Tick)
       \/ \E b \in Ballot : Weight(12) /\ Do(<<"Hold", lease.reports>>, Hold(b))
       \/ \E r \in Replica :
           \/ Weight(IF IsAwaited(r) THEN 8 ELSE 1) /\ Do(<<"Report", r>>, Report(r))
           \/ Every(3) /\ Do(<<"BeginChange", r>>, BeginChange(r))
           \/ Weight(3) /\ Do(<<"Release", r>>, Release(r))
           \/ Weight(4) /\ ~MayChange(r) /\ Do(<<"EndRecall", r>>, EndRecall(r))
           \/ \E b \in Ballot : Weight(4) /\ Do(<<"Accept", r, b>>, Accept(r, b))
           \/ Every(7) /\ Do(<<"Restart", r>>, Restart(r))
=============================================================================
