------------------------- MODULE MembershipLinearMC -------------------------
(***************************************************************************)
(* A path stays linearizable while it moves: Membership implements         *)
(* LinearRegister.  The mapping is that of LinearMC.  Clients are added to *)
(* the steps of MembershipMC: one for each ballot, and one that reads.     *)
(***************************************************************************)
EXTENDS MembershipMC, TLC

VARIABLES
    begun,         \* operation -> how many writes had taken effect when it began
    responded      \* operation -> the writes that its answer reflects

Reader == 0

(* Conditions are decided by the proposal alone (LinearMC), so all writes are plain here. *)
Puts(head) == [i \in 1..Len(head) |-> [operation |-> "put", condition |-> "none", id |-> head[i]]]

Latest ==
    LET chosen == { b \in Ballot : Chosen(b) }
    IN  IF chosen = {} THEN <<>>
        ELSE attempt[CHOOSE b \in chosen : \A other \in chosen : other <= b].head

Writes == Puts(Latest)

Proposed == { b \in Ballot : attempt[b].isProposed }

(* A write begins with its proposal, which asks for more than a client can. *)
Serve(Step) ==
    /\ Step
    /\ begun' = begun @@ [b \in Proposed' \ Proposed |-> Len(Writes)]
    /\ UNCHANGED responded

Respond(o, head) ==
    /\ o \in DOMAIN begun \ DOMAIN responded
    /\ responded' = responded @@ (o :> Puts(head))

(* The read begins with the step before its answer, so nothing that is stale can pass. *)
BeginRead ==
    /\ Reader \notin DOMAIN begun
    /\ begun' = begun @@ (Reader :> Len(Writes))
    /\ UNCHANGED <<vars, responded>>

(* A floor says that the path is absent.  It may count a deletion that was never chosen, *)
(* as that is forgotten only where nothing older is left, but it must miss no write.     *)
Shown(b, head) == IF b = None /\ Includes(head, Latest) THEN Latest ELSE head

(* If b is not chosen yet, Read is taken first. *)
RespondToRead ==
    /\ \E nodes \in SUBSET Node, b \in Ballot \cup {None}, e \in 1..Now :
           /\ IsReadable(nodes, b, e)
           /\ b # None => Chosen(b)
           /\ Respond(Reader, Shown(b, Newest({ row[n] : n \in nodes }).head))
    /\ UNCHANGED <<vars, begun>>

RespondToWrite ==
    /\ \E b \in Ballot : IsAcknowledged(b) /\ Respond(b, attempt[b].head)
    /\ UNCHANGED <<vars, begun>>

(* An answer changes nothing that matters later, so a behaviour may end with its first. *)
LinearNext(Step) ==
    /\ responded = <<>>
    /\ IF Reader \in DOMAIN begun THEN RespondToRead ELSE Serve(Step) \/ RespondToWrite \/ BeginRead

LinearInit == Init /\ begun = <<>> /\ responded = <<>>

FineLinearSpec == LinearInit /\ [][LinearNext(FineNext)]_<<vars, begun, responded>>
CoarseLinearSpec == LinearInit /\ [][LinearNext(CoarseNext)]_<<vars, begun, responded>>

Object == INSTANCE LinearRegister WITH Operation <- Ballot \cup {Reader}, writes <- Writes

IsOneObject == Object!Spec

THEOREM APathBehavesLikeOneObjectWhileItMoves ==
    FineLinearSpec \/ CoarseLinearSpec => IsOneObject
=============================================================================
