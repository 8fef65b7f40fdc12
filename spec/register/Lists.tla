-------------------------------- MODULE Lists --------------------------------
(***************************************************************************)
(* How a list finds out that a path is deleted without reading it.         *)
(*                                                                         *)
(* A bucket may have many more deleted paths than objects.  So a replica   *)
(* skips a deletion that it knows to be chosen, and of any other deletion  *)
(* it shows only the ballot.  Where replicas disagree, the path is read    *)
(* (Read of Register).                                                     *)
(*                                                                         *)
(* There is one path and one list here.  A list decides about each path by *)
(* what replicas show of it, whatever else is on the page.                 *)
(*                                                                         *)
(* The code: impl/node/coordinator/lister.py,                              *)
(* impl/node/replica/deletions.py.                                         *)
(*                                                                         *)
(* Traces have an event for each answer of a replica (Scan), which is      *)
(* checked against all paths at once, in checker/systems/amberio/scans.py. *)
(***************************************************************************)
EXTENDS Healing

VARIABLES
    known,         \* [Node -> ballot]  durable: a deletion that the replica knows to be chosen
    shown          \* [Node -> ballot, Nothing or NotAsked]: what each replica showed the list

listVars == <<known, shown>>

Nothing == -1
NotAsked == -2

ListsInit ==
    /\ known = [n \in Node |-> None]
    /\ shown = [n \in Node |-> NotAsked]

(* A replica learns that a deletion is chosen: from its coordinator,    *)
(* which has the answers of a write quorum, or from the other replicas. *)
Learn(r, b, counted) ==
    /\ b \in DOMAIN proposed
    /\ Deleted(proposed[b].head)
    /\ accepted[r] = b
    /\ Cardinality(counted) >= group.writeQuorum
    /\ \A n \in counted : b \in {reply[Owner(b)][n].accepted, accepted[n]}
    /\ known' = [known EXCEPT ![r] = b]
    /\ UNCHANGED <<vars, shown>>

(* A replica answers the list.  `known` applies to that one deletion, and not  *)
(* to what the replica has accepted since.  Where it holds nothing there is no *)
(* row, and the list cannot distinguish that from a deletion that was skipped. *)
Show(r) ==
    /\ MayVote(r)
    /\ shown' = [shown EXCEPT ![r] =
           IF accepted[r] \in {None, known[r]} THEN Nothing ELSE accepted[r]]
    /\ UNCHANGED <<vars, known>>

(* The list may omit the path.  If no replica shows anything, then what was    *)
(* chosen last is a deletion: one of those that answered has accepted it.  If  *)
(* some do, then enough replicas for both quorums must show the same deletion. *)
MayOmit(counted) ==
    /\ counted \subseteq { r \in group.replicas : shown[r] # NotAsked }
    /\ Cardinality(counted) >= Max(group.writeQuorum, ReadQuorum)
    /\ \/ \A r \in group.replicas : shown[r] \in {Nothing, NotAsked}
       \/ \E b \in DOMAIN proposed : Deleted(proposed[b].head) /\ \A r \in counted : shown[r] = b

(* The list may have the head of b.  Replicas need only show ballots for that: a ballot *)
(* has one head, which the node that was asked takes from any of them, mostly its own.  *)
MayList(b, counted) ==
    /\ Cardinality(counted) >= Max(ReadQuorum, group.writeQuorum)
    /\ \A n \in counted : shown[n] = b

-----------------------------------------------------------------------------
ListsNext ==
    \/ HealingNext /\ UNCHANGED listVars
    \/ \E r \in Node : Show(r)
    \/ \E r \in Node, b \in DOMAIN proposed, counted \in SUBSET group.replicas :
           Learn(r, b, counted)

ListsSteps == [][ListsNext]_<<vars, listVars>>

ListsSpec == Init /\ ListsInit /\ ListsSteps

-----------------------------------------------------------------------------
ListsTypeOK ==
    /\ known \in [Node -> Nat]
    /\ shown \in [Node -> Nat \cup {Nothing, NotAsked}]

THEOREM EachVariableOfListsHasItsType == ListsSpec => []ListsTypeOK
=============================================================================
