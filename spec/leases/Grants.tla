------------------------------- MODULE Grants -------------------------------
(***************************************************************************)
(* A replica's part in read leases: it changes nothing while a node may    *)
(* still rely on what it reported.                                         *)
(*                                                                         *)
(* Leases adds holders and time, and shows why that is enough.  PathTrace  *)
(* replays the events Grant and Recall through these actions.              *)
(*                                                                         *)
(* The code is impl/node/replica/grants.py.                                *)
(***************************************************************************)
EXTENDS Naturals

VARIABLE
    granted        \* the pairs <<replica, holder>> of grants that were not recalled.  A replica
                   \* that restarts forgets its own, but they stay here: they still bind it.

Holders(r) == { grant[2] : grant \in { each \in granted : each[1] = r } }

Grant(r, holder) ==
    /\ granted' = granted \cup {<<r, holder>>}

(* Each holder has given up its lease, or it has run out. *)
Recall(r, released, othersExpired) ==
    /\ Holders(r) \ released # {} => othersExpired
    /\ granted' = { grant \in granted : grant[1] # r }

(* The guard of every step in which a replica takes a head: Accept, Claim, Adopt and Rejoin. *)
MayChange(r) == \A grant \in granted : grant[1] # r
=============================================================================
