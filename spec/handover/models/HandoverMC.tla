----------------------------- MODULE HandoverMC -----------------------------
(***************************************************************************)
(* Bounded models of Handover.  Disks are interchangeable, so one initial  *)
(* state is enough.                                                        *)
(***************************************************************************)
EXTENDS Handover

MCInit == disks = Disk /\ Init /\ table.owner = 1
MCSpec == MCInit /\ [][Next]_vars

THEOREM ASlotIsServedOnlyFromItsLatestRows == MCSpec => [](NoStaleCopyIsServed /\ LatestRowsAreKept)
=============================================================================
