------------------------- MODULE RegisterOperations -------------------------
(***************************************************************************)
(* The register together with its clients, and what it is in terms of      *)
(* LinearRegister.                                                         *)
(*                                                                         *)
(* A client invokes an operation at any time.  The operation completes     *)
(* with the head of any proposal that was made after that, or of any read  *)
(* that began after that.  So it may be retried any number of times, at    *)
(* any nodes, and it may share a read with other operations.               *)
(*                                                                         *)
(* Invoke and Complete are steps of their own, in which the protocol       *)
(* stutters.  No step of the protocol reads or changes their variables, so *)
(* they forbid none of its steps.                                          *)
(***************************************************************************)
EXTENDS RegisterInvariant

CONSTANT Operation   \* the names of operations: writes and reads

VARIABLES
    invoked,    \* operation -> the chosen ballots, the proposals and the reads when it was invoked
    completed   \* operation -> the ballot of the head in its response, or None if it found nothing

operationVars == <<recordedVars, invoked, completed>>

NoOperations == invoked = <<>> /\ completed = <<>>

Invoke(o) ==
    /\ o \notin DOMAIN invoked
    /\ invoked' = invoked @@ (o :> [chosen |-> ChosenBallots, proposals |-> Proposals, reads |-> DOMAIN reads])
    /\ UNCHANGED <<recordedVars, completed>>

Complete(o, b) ==
    /\ o \in DOMAIN invoked \ DOMAIN completed
    /\ \E counted \in SUBSET Node :
           \/ \E c \in Node : b \notin invoked[o].proposals /\ Acknowledge(c, b, counted)
           \/ \E q \in DOMAIN reads : q \notin invoked[o].reads /\ Read(q, counted, b)
    /\ completed' = completed @@ (o :> b)
    /\ UNCHANGED <<recordedVars, invoked>>

ClientStep == \E o \in Operation : Invoke(o) \/ \E b \in Proposals \cup {None} : Complete(o, b)

(* RecordedSpec and RecordedHealingSpec, with clients. *)
WithClients(step) == (step /\ Record /\ UNCHANGED <<invoked, completed>>) \/ ClientStep

ClientSpec == Init /\ EmptyHistory /\ NoOperations /\ [][WithClients(Next)]_operationVars

ClientHealingSpec == Init /\ EmptyHistory /\ NoOperations /\ [][WithClients(HealingNext)]_operationVars

-----------------------------------------------------------------------------
(* The refinement mapping.  As in LinearMC, a write takes effect when a head that was built on it *)
(* is chosen.  There an operation begins with its proposal.  That would not do here: with a write *)
(* quorum of one, Claim would begin an operation and let it take effect in a single step.         *)

LineageAt(b) == IF b = None THEN <<>> ELSE lineage[b]
WritesOf(ballots) == LineageAt(Most({None} \cup ballots))

Writes == WritesOf(ChosenBallots)
Begun == [o \in DOMAIN invoked |-> Len(WritesOf(invoked[o].chosen))]
Responded == [o \in DOMAIN completed |-> LineageAt(completed[o])]

Linear == INSTANCE LinearRegister WITH writes <- Writes, begun <- Begun, responded <- Responded
=============================================================================
