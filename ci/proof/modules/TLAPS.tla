-------------------------------- MODULE TLAPS -------------------------------
(***************************************************************************)
(* The names of the two provers that our proofs select.  tlapm's own       *)
(* module works too, but is slower, because tlapm makes one pass over each *)
(* obligation for every such name.                                         *)
(***************************************************************************)
Zenon == TRUE (*{ by (prover: "zenon") }*)
PTL == TRUE (*{ by (prover: "ls4") }*)
=============================================================================
