---------------------------- MODULE ConsensusMC ----------------------------
(* A bounded model of Consensus. Its network may also keep MaxDelayed       *)
(* messages, and deliver them at any later time, any number of times.       *)
EXTENDS Consensus, TLC

CONSTANTS MaxTerm, MaxLog, MaxDelayed

VARIABLE delayed

Delay(n) ==
    /\ Cardinality(delayed) < MaxDelayed
    /\ \E m \in Sendable(n) : Send(n, m) /\ delayed' = delayed \cup {m}

Unsaved == {n \in Node : disk[n] # Durable(n)}

MCInit == Init /\ delayed = {}

(* As in node.rs, a node saves each change at once, unless it crashes.      *)
MCNext ==
    IF Unsaved # {} THEN \E n \in Unsaved : (Save(n) \/ Restart(n)) /\ UNCHANGED delayed
    ELSE \/ Next /\ UNCHANGED delayed
         \/ \E n \in Node : Delay(n)
         \/ \E m \in delayed : Receive(m.to, m) /\ UNCHANGED delayed

Bounded == \A n \in Node : term[n] <= MaxTerm /\ Len(log[n]) <= MaxLog

Symmetry == Permutations(Node)
=============================================================================
