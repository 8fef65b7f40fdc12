----------------------------- MODULE OutboxWalk -----------------------------
(***************************************************************************)
(* Random behaviours of Outbox, with the server's own bounds: see Walk.    *)
(***************************************************************************)
EXTENDS Outbox, Walk

VARIABLE load  \* the weight of new writes: some walks fill the outbox, others drain it

WalkWrite == 1..20
New == {w \in Write : writer[w] = "new"}

WalkInit == Init /\ load \in {1, 2, 100} /\ step = <<"Init", Window>>

WalkNext ==
    /\ Say([generation |-> Len(changes), unconfirmed |-> unconfirmed, ready |-> ready,
            sent |-> sent, replica |-> replica])
    /\ UNCHANGED load
    /\ \/ \E w \in {v \in New : v - 1 \notin New} :
           \/ Weight(load) /\ Do(<<"Announce", w, Confirmed = {}>>, Announce(w))
           \/ ~ENABLED Announce(w) /\ Weight(20) /\ Do(<<"Refuse", w>>, UNCHANGED vars)
       \/ Do(<<"Finish">>, Finish)
       \/ \E w \in unconfirmed :
           \/ Weight(2) /\ Do(<<"Change", w>>, Change(w))
           \/ Do(<<"Fence", w>>, Fence(w))
           \/ Do(<<"Abandon", w>>, Abandon(w))
       \/ \E g \in Generation :
           /\ writer[changes[g]] = "changed" /\ (g \in Confirmed \/ Every(6))
           /\ Do(<<"Finish", changes[g]>>, Finish)
       \* Each update of the code includes Finish.
       \/ \E g \in ready : Confirmed = {} /\ Weight(IF g \in sent THEN 1 ELSE 4) /\ Do(<<"Send", g>>, Send(g))
       \/ \E g \in ready : Confirmed = {} /\ Weight(4) /\ Do(<<"Remove", g>>, Remove(g))
       \/ \E g \in sent : Weight(IF g \in arrived THEN 1 ELSE 4) /\ Do(<<"Arrive", g>>, Arrive(g))
=============================================================================
