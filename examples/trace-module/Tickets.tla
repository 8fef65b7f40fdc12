------------------------------- MODULE Tickets -------------------------------
(* A ticket lock: clients draw numbers, and are served in that order. *)
EXTENDS Naturals

CONSTANT Client
VARIABLES drawn, served, ticket
vars == <<drawn, served, ticket>>

Init == drawn = 0 /\ served = 0 /\ ticket = [c \in Client |-> 0]

Draw(c) ==
    /\ ticket[c] = 0
    /\ drawn' = drawn + 1
    /\ ticket' = [ticket EXCEPT ![c] = drawn + 1]
    /\ UNCHANGED served

Serve(c) ==
    /\ ticket[c] = served + 1
    /\ served' = served + 1
    /\ ticket' = [ticket EXCEPT ![c] = 0]
    /\ UNCHANGED drawn

Reset == served = drawn /\ drawn > 0 /\ drawn' = 0 /\ served' = 0 /\ UNCHANGED ticket

Next == Reset \/ \E c \in Client : Draw(c) \/ Serve(c)
Spec == Init /\ [][Next]_vars

ShortQueue == drawn - served <= 2
=============================================================================
