---------------------------- MODULE RegisterWalk ----------------------------
(***************************************************************************)
(* Random behaviours of RegisterMC, from spec to code: each step is        *)
(* printed on one line, with its parameters and the state that it leads    *)
(* to.  `tracegen sim` has TLC generate them, and drives the               *)
(* server's own acceptors, proposer and storage through the same steps.    *)
(*                                                                         *)
(* Nothing is checked here and nothing searched, so the bounds of          *)
(* RegisterMC matter only in that a walk must get somewhere.               *)
(***************************************************************************)
EXTENDS RegisterMC

VARIABLE step      \* what led here: <<action, parameters...>>

WalkInit == MCInit /\ step = <<"Init">>

Asked(change) ==
    <<change.operation, change.condition, change.wantedEtag,
      change.wantedGeneration, change.write, change.etag,
      change.versioned, change.version>>

(* Quorums larger than necessary are left out: a coordinator proceeds as soon as it has one. *)
Enough(size) == { counted \in SUBSET Replicas : Cardinality(counted) = size }

Flat(h) ==
    <<h.generation, Deleted(h), Etag(h), h.recent,
      [i \in 1..Len(h.versions) |->
           <<h.versions[i].id, h.versions[i].deleted, h.versions[i].etag>>]>>

(* Printed when TLC computes the successors of a state: so for *)
(* each state of a walk and for no other, but perhaps twice.   *)
Say == PrintT(ToString(<<"step", TLCGet("level"), step,
                         [r \in Replicas |-> <<promised[r], accepted[r], Flat(head[r])>>]>>))

(* A walk that skips ballots, or uses only old ones,     *)
(* agrees on nothing, so the newest are the likely ones. *)
Newest == { used[c] : c \in Coordinators } \ {None}
After(c, b) == BallotOf(b \div BallotBase + 1, c)
Highest == CHOOSE b \in { used[c] : c \in Coordinators } : \A c \in Coordinators : used[c] <= b

CoordinatorWalks ==
    \/ Say /\ \E c \in Coordinators :
           HPrepare(c, After(c, Highest)) /\ step' = <<"Prepare", c, After(c, Highest)>>
    \/ Say /\ \E c \in Coordinators, change \in Change :
           /\ HClaim(c, change, After(c, Highest))
           /\ step' = <<"Claim", c, After(c, Highest), Asked(change)>>
    \/ Say /\ \E c \in Coordinators, change \in Change, counted \in Enough(ReadQuorum) :
           /\ HPropose(c, counted, change, After(c, used[c]))
           /\ step' = <<"Propose", c, used[c], After(c, used[c]), counted, Asked(change)>>
    \/ Say /\ \E c \in Coordinators, b \in DOMAIN proposed, counted \in Enough(WriteQuorum) :
           HAcknowledge(c, b, counted) /\ step' = <<"Acknowledge", c, b, counted>>

ReplicaWalks ==
    \/ Say /\ \E r \in Replicas, b \in Newest : HPromise(r, b) /\ step' = <<"Promise", r, b>>
    \/ Say /\ \E r \in Replicas, b \in Newest :
           Refuse(r, "prepare", b) /\ UNCHANGED history /\ step' = <<"RefusePrepare", r, b>>
    \/ Say /\ \E r \in Replicas, b \in DOMAIN proposed :
           HAccept(r, b) /\ step' = <<"Accept", r, b>>
    \/ Say /\ \E r \in Replicas, b \in DOMAIN proposed :
           HAdopt(r, b) /\ step' = <<"Adopt", r, b>>
    \/ Say /\ \E r \in Replicas, b \in DOMAIN proposed :
           Refuse(r, "accept", b) /\ UNCHANGED history /\ step' = <<"RefuseAccept", r, b>>

ReadWalks ==
    \/ Say /\ \E q \in ReadId : MCReadBegins(q) /\ step' = <<"ReadBegins", q>>
    \/ Say /\ \E q \in ReadId, r \in Replicas : MCReport(r, q) /\ step' = <<"Report", r, q>>
    \/ Say /\ \E q \in ReadId, b \in {None} \cup DOMAIN proposed :
           \E counted \in Enough(Max(WriteQuorum, ReadQuorum)) :
               HRead(q, counted, b) /\ step' = <<"Read", q, counted, b>>

WalkNext ==
    \/ (CoordinatorWalks \/ ReplicaWalks \/ ReadWalks) /\ UNCHANGED restarts
    \/ Say /\ \E n \in Replicas \cup Coordinators : MCRestart(n) /\ step' = <<"Restart", n>>

WalkSpec == WalkInit /\ [][WalkNext]_<<modelVars, step>>

-----------------------------------------------------------------------------
WalkChanges ==
    { Plain("put", w, w) : w \in 1..2 }
    \cup { Plain("delete", 5, NoEtag), Plain("read", NoWrite, NoEtag) }
    \cup { [Plain("put", 6, 6) EXCEPT !.condition = "absent"],
           [Plain("put", 7, 7) EXCEPT !.condition = "exists"],
           [Plain("put", 8, 8) EXCEPT !.condition = "etag_is", !.wantedEtag = 1],
           [Plain("put", 9, 9) EXCEPT !.condition = "etag_is_not", !.wantedEtag = 2],
           [Plain("put", 10, 10) EXCEPT !.condition = "generation_is", !.wantedGeneration = 2],
           [Plain("delete", 11, NoEtag) EXCEPT !.condition = "etag_is", !.wantedEtag = 3] }
    \cup { Versioned(Plain("put", w, w)) : w \in 12..13 }
    \cup { Versioned(Plain("mark", 15, NoEtag)), Plain("mark", 16, NoEtag),
           [Plain("amend", 18, NoEtag) EXCEPT !.version = 1, !.condition = "exists"],
           [Versioned(Plain("put", 19, 19)) EXCEPT !.condition = "absent"] }
    \cup { [Plain("delete", 20 + v, NoEtag) EXCEPT !.version = v] : v \in 1..2 }
=============================================================================
