----------------------------- MODULE PySyncObjMC -----------------------------
(* Bounds on terms and on the length of logs, with which TLC can check Raft. *)
EXTENDS Raft

CONSTANTS MaxTerm, MaxIndex

MCTerm == 0..MaxTerm
MCIndex == 1..MaxIndex

Bounded == \A n \in Node : term[n] <= MaxTerm

Symmetry == Permutations(Node)
=============================================================================
