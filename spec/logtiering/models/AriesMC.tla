------------------------------- MODULE AriesMC ------------------------------
(***************************************************************************)
(* Recovery with a bound on its updates.  Crashes need no bound, because   *)
(* each update is undone only once.                                        *)
(***************************************************************************)
EXTENDS Recovery

CONSTANT UpdatesMax

Bounded == Cardinality(Of("update")) <= UpdatesMax
=============================================================================
