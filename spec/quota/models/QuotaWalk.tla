------------------------------ MODULE QuotaWalk -----------------------------
(***************************************************************************)
(* Random behaviours of Quota: see Walk.                                   *)
(***************************************************************************)
EXTENDS Quota, Walk

IsNext(w, writes) == IsFirst(w, {v \in writes : phase[v] = "new"})

(* The code refuses a write only after it has waited for a list. *)
Refuse(w) == list.on /\ ~ENABLED Reserve(w) /\ UNCHANGED vars

WalkInit == Init /\ step = <<"Init", Limit>>

WalkNext ==
    /\ Say([measured |-> measured, admitted |-> admitted, running |-> Running])
    /\ \/ \E w \in Ours :
           \/ IsNext(w, Ours) /\ Do(<<"Reserve", w>>, Reserve(w))
           \/ IsNext(w, Ours) /\ Do(<<"Refuse", w>>, Refuse(w))
           \/ Weight(2) /\ Do(<<"Store", w>>, Store(w))
           \/ Do(<<"End", w>>, End(w))
       \/ \E w \in Theirs : Every(4) /\ IsNext(w, Theirs) /\ Do(<<"Store", w>>, Store(w))
       \/ \E w \in Write : Every(2) /\ Do(<<"Delete", w>>, Delete(w))
       \/ Do(<<"BeginList">>, BeginList)
       \/ Do(<<"EndList", measured'>>, EndList)
=============================================================================
