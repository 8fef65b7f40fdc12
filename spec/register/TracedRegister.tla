--------------------------- MODULE TracedRegister ---------------------------
(***************************************************************************)
(* The register that traces are replayed against: HealingSpec with the     *)
(* heads of TracedHeads.  RegisterStepsMC checks that a replay cannot      *)
(* leave that specification, whatever values its events have.              *)
(***************************************************************************)
EXTENDS Healing, TracedHeads

IsGroup(replicas, preferred, writeQuorum) ==
    /\ replicas \subseteq Node
    /\ preferred \in replicas
    /\ writeQuorum \in 1..Cardinality(replicas)

(* The initial state for the replica set that a trace names.  If Init allows no such set, the *)
(* register begins with another one, so the event that names the set is refused.              *)
InitFor(replicas, preferred, writeQuorum) ==
    IF IsGroup(replicas, preferred, writeQuorum) THEN InitWith(replicas, preferred, writeQuorum)
    ELSE InitWith(Node, 1, Cardinality(Node))
=============================================================================
