----------------------------- MODULE ProgressMC -----------------------------
(***************************************************************************)
(* That operations finish, and not only that nothing bad happens.          *)
(*                                                                         *)
(* Two coordinators may block each other for ever: no protocol without     *)
(* time-outs can exclude that.  So the promise is about the time after it. *)
(* If, from some time on, only one of them keeps trying, a write quorum is *)
(* up, and what is sent to these replicas arrives, then its operation      *)
(* finishes; and a replica that was away catches up with the others once   *)
(* it is back.                                                             *)
(*                                                                         *)
(* In the model, the ballot that ends the race is the highest.  Whatever   *)
(* was proposed before is over then, so a longer race would end the same   *)
(* way.                                                                    *)
(***************************************************************************)
EXTENDS RegisterMC

CONSTANTS
    Up,            \* a write quorum of replicas that answer
    Winner         \* the coordinator that keeps trying

Last == CHOOSE b \in Ballot : \A other \in Ballot : other <= b

ASSUME TheWinnerEndsTheRace == Winner \in Coordinators /\ Owner(Last) = Winner
ASSUME AQuorumIsUp == Up \subseteq Replicas /\ Cardinality(Up) >= WriteQuorum

(* Without the fast path, which a coordinator leaves as soon as it is refused. *)
ProgressNext ==
    /\ \/ \E c \in Coordinators, b \in Ballot : HPrepare(c, b)
       \/ \E c \in Coordinators, change \in Change : HClaim(c, change, None)
       \/ \E c \in Coordinators, change \in Change, counted \in SUBSET Replicas :
              HPropose(c, counted, change, None)
       \/ \E c \in Coordinators, b \in DOMAIN proposed, counted \in SUBSET Replicas :
              HAcknowledge(c, b, counted)
       \/ \E r \in Replicas, b \in Ballot : HPromise(r, b)
       \/ \E r \in Replicas, b \in DOMAIN proposed : HAccept(r, b) \/ HAdopt(r, b)
    /\ UNCHANGED restarts

(* Requests are repeated until they are answered, and  *)
(* a replica that is back checks what the others have. *)
Fairness ==
    /\ WF_allVars(HPrepare(Winner, Last))
    /\ \A r \in Up : WF_allVars(HPromise(r, Last)) /\ WF_allVars(HAccept(r, Last))
    /\ WF_allVars(\E change \in Change, counted \in SUBSET Replicas :
                      used[Winner] = Last /\ HPropose(Winner, counted, change, None))
    /\ WF_allVars(\E counted \in SUBSET Replicas : HAcknowledge(Winner, Last, counted))
    /\ \A r \in Replicas \ Up : WF_allVars(HAdopt(r, Last))

ProgressSpec == MCInit /\ [][ProgressNext]_modelVars /\ Fairness

-----------------------------------------------------------------------------
OperationsEnd == <>(\E response \in responses : response.ballot = Last)

ReplicasConverge == <>[](\A r, s \in Replicas : accepted[r] = accepted[s] /\ head[r] = head[s])

THEOREM AnOperationEndsOnceItsRivalsGiveUp == ProgressSpec => OperationsEnd
THEOREM ReplicasAgreeInTheEnd == ProgressSpec => ReplicasConverge
=============================================================================
