----------------------------- MODULE AccessWalk -----------------------------
(***************************************************************************)
(* Random behaviours of Access: see Walk.                                  *)
(***************************************************************************)
EXTENDS Access, Walk

(* The code authorises a call at its start, and after a conflict. *)
IsDue(c) == calls[c].step # "committed" /\ calls[c].found.generation # account.generation

Deny(c) == ~ENABLED Authorize(c) /\ UNCHANGED vars

FailLookup(n) == request.step = "begun" /\ ~ENABLED Lookup(n) /\ UNCHANGED vars

WalkInit == Init /\ step = <<"Init", Node, Key>>

WalkNext ==
    /\ Say([account |-> account, request |-> request.step,
            committed |-> {<<c.key, c.activates>> : c \in {d \in Call : calls[d].step = "committed"}}])
    /\ \/ Weight(2) /\ Do(<<"Tick", Bound>>, Tick)
       \/ \E n \in Node :
           \/ Do(<<"Contact", n>>, Contact(n))
           \/ lease[n] # None /\ Do(<<"Release", n>>, Release(n))
           \/ Weight(6) /\ Do(<<"Lookup", n>>, Lookup(n))
           \/ Do(<<"FailLookup", n>>, FailLookup(n))
       \/ \E c \in Call : LET call == <<c.key, c.activates>> IN
           \/ Every(2) /\ IsDue(c) /\ Do(<<"Authorize", call>>, Authorize(c))
           \/ Every(2) /\ IsDue(c) /\ Do(<<"Deny", call>>, Deny(c))
           \/ Weight(2) /\ Do(<<"Commit", call>>, Commit(c))
           \/ c.key \notin revoked /\ Do(<<"Respond", call>>, Respond(c))
       \/ \E k \in Key, isSession \in BOOLEAN : Do(<<"Begin", k, isSession>>, Begin(k, isSession))
=============================================================================
