------------------------- MODULE TieringInvariantMC -------------------------
(***************************************************************************)
(* TLC checks the invariant of the proof in the reachable states of a      *)
(* small model, whose constants also show that the assumptions can be      *)
(* satisfied.  The proofs do not extend this module, so they cannot cite   *)
(* its theorem.                                                            *)
(***************************************************************************)
EXTENDS TieringInvariant

NothingOrAnothers == Nothing \cup Anothers

THEOREM TheInvariantOfTheTieringProofHolds == MCSpec => []Invariant
=============================================================================
