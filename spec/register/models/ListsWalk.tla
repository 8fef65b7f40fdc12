------------------------------ MODULE ListsWalk -----------------------------
(***************************************************************************)
(* Random behaviours of Lists: see Walk.  Node 3 writes and deletes the    *)
(* path in turn, and may leave each change on any replicas.  Meanwhile one *)
(* list follows another, and replicas 1 and 2 answer them.  The code must  *)
(* decide without a read in exactly the cases that the spec allows.        *)
(***************************************************************************)
EXTENDS Lists, Walk

VARIABLES
    isListing,  \* whether a list is in progress
    awaited     \* the replicas that have yet to answer it

Answering == {1, 2}

WalkInit == InitWith(Node, 1, 2) /\ ListsInit /\ isListing = FALSE /\ awaited = {} /\ step = <<"Init">>

Writes ==
    LET b == used[3]
        next == BallotOf(b \div BallotBase + 1, 3)
        counted == {r \in Node : reply[3][r].promised = b}
        operation == IF Current(Found(3, counted)).deleted THEN "put" ELSE "delete"
    IN  \/ (b = None \/ \E r \in Node : accepted[r] = b) /\ Do(<<"Prepare">>, Prepare(3, next))
        \/ /\ Weight(3)
           /\ Do(<<"Propose", 3, b, None, counted, <<operation, "none", 0, 0, b, b, FALSE, 0>>>>,
                 Propose(3, b, None, counted, Plain(operation, b, b)))
        \/ \E r \in Node :
            \/ b # None /\ Cardinality(counted) < 2 /\ Do(<<"Promise", r, b>>, Promise(r, b))
            \/ accepted[r] # b /\ Do(<<"Accept", r, b>>, Accept(r, b))

IsUncertain(r) == Deleted(head[r]) /\ known[r] # accepted[r]
LearnFromPeers(r) == Learn(r, accepted[r], {n \in Node : accepted[n] = accepted[r]})

Decision ==
    IF MayOmit(Answering) THEN <<"Omit">>
    ELSE IF MayList(shown[1], Answering) THEN <<"List", Etag(proposed[shown[1]].head)>>
    ELSE <<"MustRead">>

WalkNext ==
    /\ Say([r \in Node |-> IsUncertain(r)])
    /\ \/ Writes /\ UNCHANGED <<listVars, isListing, awaited>>
       \/ /\ \E r \in {n \in Node : IsUncertain(n)} :
                 IF ENABLED LearnFromPeers(r) THEN Do(<<"Learn", r>>, LearnFromPeers(r))
                 ELSE Every(2) /\ Do(<<"LearnTooEarly", r>>, UNCHANGED <<vars, listVars>>)
          /\ UNCHANGED <<isListing, awaited>>
       \* The code also shows a row that has only a promise, and then asks more than the spec needs.
       \/ /\ \A r \in Answering : accepted[r] # None
          /\ ~isListing /\ isListing' = TRUE /\ awaited' = Answering
          /\ Do(<<"BeginList">>, UNCHANGED <<vars, listVars>>)
       \/ \E r \in awaited : Do(<<"Show", r>>, Show(r)) /\ awaited' = awaited \ {r} /\ UNCHANGED isListing
       \/ /\ Weight(3) /\ isListing /\ awaited = {} /\ isListing' = FALSE
          /\ Do(Decision, UNCHANGED <<vars, listVars, awaited>>)
=============================================================================
