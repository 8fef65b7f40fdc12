------------------------------- MODULE ListsMC -------------------------------
(***************************************************************************)
(* A bounded model of a list that runs concurrently with a deletion, which *)
(* may be on only one replica at the start (HealingMC), and with later     *)
(* writes.                                                                 *)
(***************************************************************************)
EXTENDS Lists, HealingMC

VARIABLE
    listStart      \* the newest generation that clients had seen when the list began; -1 before

(* The write that the deletion overtook would add nothing here. *)
ListInit == HealInit /\ ListsInit /\ listStart = -1 /\ \A r \in Replicas : accepted[r] # Rival

WriteNext ==
    \/ \E c \in Coordinators, b \in Ballot : HPrepare(c, b)
    \/ \E c \in Coordinators, change \in Change, counted \in Enough(ReadQuorum) :
           HPropose(c, counted, change, None)
    \/ \E b \in {Deleting, After} \cap DOMAIN proposed, counted \in Enough(WriteQuorum) :
           HAcknowledge(Owner(b), b, counted)
    \/ \E r \in Replicas, b \in Ballot : HPromise(r, b)
    \/ \E r \in Replicas, b \in {Deleting, After} : accepted[r] # b /\ HAccept(r, b)

ListBegins ==
    /\ listStart = -1
    /\ listStart' = observed
    /\ UNCHANGED <<allVars, listVars>>

Asked == { r \in Replicas : shown[r] # NotAsked }

(* The list is over, and the model ends, as soon as a quorum has answered.  One replica never *)
(* learns what is chosen: two that may know it are enough for everything that can go wrong.   *)
ListNext ==
    /\ Cardinality(Asked) < Max(WriteQuorum, ReadQuorum)
    /\ UNCHANGED restarts
    /\ \/ WriteNext /\ UNCHANGED <<listVars, listStart>>
       \/ ListBegins
       \/ /\ UNCHANGED <<history, listStart>>
          /\ \/ \E r \in {1, 2}, b \in DOMAIN proposed, counted \in SUBSET Replicas :
                    known[r] # b /\ Learn(r, b, counted)
             \/ \E r \in Replicas \ Asked : listStart >= 0 /\ Show(r)

ListSpec == ListInit /\ [][ListNext]_<<modelVars, listVars, listStart>>

(* A path that a list omits is deleted, and stays so for later reads; and the *)
(* deletion is no older than what any client had seen before the list began.  *)
OmittedIsDeleted ==
    (\E counted \in SUBSET Replicas : MayOmit(counted)) => \E b \in DOMAIN proposed :
        Chosen(b) /\ Deleted(proposed[b].head) /\ proposed[b].head.generation >= listStart

(* What a list has is chosen, and as new as anything that a client had seen before it began. *)
ListedIsChosen ==
    \A b \in DOMAIN proposed : (\E counted \in SUBSET Replicas : MayList(b, counted)) =>
        Chosen(b) /\ proposed[b].head.generation >= listStart

THEOREM AListHasOnlyWhatIsChosen == ListSpec => []ListedIsChosen
THEOREM AListOmitsOnlyWhatIsDeleted ==
    ListSpec => [](Agreement /\ AcknowledgedIsChosen /\ OmittedIsDeleted)
=============================================================================
