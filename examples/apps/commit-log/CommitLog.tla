----------------------------- MODULE CommitLog -----------------------------
(* A log of commits without gaps.  Each commit names the value of the one  *)
(* before it as its parent, which shows that its writer has seen that one. *)
EXTENDS Naturals, Sequences

CONSTANT Value      \* positive numbers

VARIABLE log        \* the committed values, oldest first

Newest == IF log = <<>> THEN 0 ELSE log[Len(log)]

Init == log = <<>>

Commit(index, value, parent) ==
    /\ index = Len(log) + 1
    /\ parent = Newest
    /\ \A i \in DOMAIN log : log[i] # value
    /\ log' = Append(log, value)

Next == \E value \in Value : Commit(Len(log) + 1, value, Newest)

Spec == Init /\ [][Next]_log
=============================================================================
