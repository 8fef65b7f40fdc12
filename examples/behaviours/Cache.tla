---- MODULE Cache ----
(* A cache that evicts the key which was used least recently. *)
EXTENDS Naturals, Sequences
CONSTANTS Key, Capacity
VARIABLES keys,  \* the cached keys, the least recently used first
          hit    \* whether the last Get found its key

Others(k) == SelectSeq(keys, LAMBDA other : other # k)

Init == keys = <<>> /\ hit = FALSE

Put(k) == /\ keys' = Append(IF Len(Others(k)) = Capacity THEN Tail(keys) ELSE Others(k), k)
          /\ UNCHANGED hit

Get(k) == /\ hit' = (Others(k) # keys)
          /\ keys' = IF hit' THEN Append(Others(k), k) ELSE keys

Next == \E k \in Key : Put(k) \/ Get(k)

Bounded == Len(keys) <= Capacity
====
