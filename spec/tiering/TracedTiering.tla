---------------------------- MODULE TracedTiering ---------------------------
(***************************************************************************)
(* The state in which a replay of Tiering begins.  TieringStepsMC checks   *)
(* that a replay cannot leave TieringSpec from there, whatever values its  *)
(* events have.                                                            *)
(***************************************************************************)
EXTENDS Tiering

(* Every step of TieringNext is taken by a node with a record, so there must be at least one. *)
TieringInitFor(nodes) == TieringInit(nodes \cup {1})
=============================================================================
