-------------------------------- MODULE Joint -------------------------------
(***************************************************************************)
(* The quorums of a slot that may be moving.  A view is what one epoch     *)
(* says of the slot: its replicas are `source`, and during a move also     *)
(* `target`. Otherwise the two are the same.                               *)
(*                                                                         *)
(* Membership proves the protocol with these quorums, and MovingRegister   *)
(* holds real nodes to them.  The code is ReplicaSet of                    *)
(* impl/base/model.py.                                                     *)
(***************************************************************************)
EXTENDS Naturals, FiniteSets

Side(replicas, writeQuorum) == [replicas |-> replicas, writeQuorum |-> writeQuorum]

IsMoving(view) == view.source # view.target
NodesOf(view) == view.source.replicas \cup view.target.replicas
Gaining(view) == view.target.replicas \ view.source.replicas

(* The sizes are those of Register. *)
WriteSize(side) == side.writeQuorum
ReadSize(side) ==
    LET n == Cardinality(side.replicas)
    IN  IF n > 1 /\ side.writeQuorum = n THEN 2 ELSE n - side.writeQuorum + 1
BothSize(side) == IF WriteSize(side) > ReadSize(side) THEN WriteSize(side) ELSE ReadSize(side)

(* Whom a node that lost its disk must ask: EnoughOthers of Healing. *)
OthersSize(side) ==
    LET n == Cardinality(side.replicas)
        ofWrites == n - side.writeQuorum + 1
        ofReads == IF side.writeQuorum < n THEN side.writeQuorum ELSE n - 1
    IN  IF ofWrites > ofReads THEN ofWrites ELSE ofReads

(* A quorum of the source intersects those of the epoch before, one of the target those of the *)
(* next.                                                                                       *)
IsQuorum(view, counted, Size(_)) ==
    /\ counted \subseteq NodesOf(view)
    /\ Cardinality(counted \cap view.source.replicas) >= Size(view.source)
    /\ Cardinality(counted \cap view.target.replicas) >= Size(view.target)
=============================================================================
