----------------------------- MODULE RequestsMC -----------------------------
(***************************************************************************)
(* The clients of LogTieringMC, whose writes are also acknowledged, and    *)
(* who may give up a read.                                                 *)
(***************************************************************************)
EXTENDS LogTieringMC

Ends == (\E s \in DOMAIN log : Acknowledge(s)) \/ (\E o \in DOMAIN request : GiveUp(o))

RequestsSpec == Start(<<>>, 0) /\ [][Clients \/ (Ends /\ UNCHANGED ghosts)]_all

THEOREM AbandonedReadsLeaveAKeyLinearizable == RequestsSpec => Linearizable
=============================================================================
