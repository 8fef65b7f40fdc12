----------------------------- MODULE RegisterMC -----------------------------
(***************************************************************************)
(* Bounded models of Register: a few operations at a few coordinators, in  *)
(* every interleaving, with messages lost, duplicated and reordered, and   *)
(* with crashes.  RegisterPromises has the history variables and the       *)
(* invariants, and each RegisterMC.*.cfg is one model.                     *)
(*                                                                         *)
(* A model replaces the unbounded sets of the protocol by small ones:      *)
(* Ballot, Change, ReadId and SlotFloor.  Clients may request any of the   *)
(* changes again and again, and at any coordinator, so a retry is nothing  *)
(* special.  What the bounds leave out is more of the same: more ballots,  *)
(* more clients, more crashes.                                             *)
(***************************************************************************)
EXTENDS RegisterPromises

CONSTANTS
    Replicas, Preferred, WriteQuorum,
    Coordinators,   \* the nodes that serve clients
    RestartMax,     \* how many processes crash and come back
    Heals,          \* whether replicas adopt what others have accepted
    Collects        \* whether replicas forget what is deleted

ASSUME ReplicasAreNodes == Replicas \subseteq Node /\ Preferred \in Replicas
ASSUME QuorumsAreOfReplicas == WriteQuorum \in 1..Cardinality(Replicas)
ASSUME BoundsAreGiven ==
    /\ Coordinators \subseteq Node
    /\ RestartMax \in Nat
    /\ Heals \in BOOLEAN /\ Collects \in BOOLEAN

VARIABLE restarts   \* how many there were

modelVars == <<allVars, restarts>>

MCInit == HInitWith(Replicas, Preferred, WriteQuorum) /\ restarts = 0

-----------------------------------------------------------------------------
(* The bounds that depend on the state.  None of them loses a behaviour that differs from all *)
(* others.                                                                                    *)

(* A coordinator asks for a later ballot of its own, or for none. *)
NextBallots(c) == {None} \cup { b \in Ballot : Owner(b) = c /\ b > used[c] }

(* A floor that changes nothing is left out. *)
MCFloor(r, b, generation) ==
    /\ generation > head[r].generation
    /\ Floor(r, b, generation)
    /\ UNCHANGED history

(* Reads differ only in when they began, so each begins after the one before it. *)
MCReadBegins(q) ==
    /\ \A earlier \in ReadId : earlier < q => earlier \in DOMAIN readStart
    /\ HReadBegins(q)

(* Reports, without what only Collect looks at: `passed`, and the promise beside a tombstone. *)
ForReads(reports) ==
    { [report EXCEPT !.passed = None, !.promised = IF report.accepted = None THEN @ ELSE None] :
      report \in reports }

(* At most one replica reports to a read twice: more would add many states, and show nothing new. *)
MCReport(r, q) ==
    /\ ReportsBy(r, q) # {} =>
           \A other \in group.replicas : Cardinality(ForReads(ReportsBy(other, q))) <= 1
    /\ HReport(r, q)

MCRestart(n) ==
    /\ restarts < RestartMax
    /\ HRestart(n)
    /\ restarts' = restarts + 1

MCNext ==
    \/ \E n \in Replicas \cup Coordinators : MCRestart(n)
    \/ /\ UNCHANGED restarts
       /\ \/ \E c \in Coordinators, b \in Ballot : HPrepare(c, b)
          \/ \E c \in Coordinators, change \in Change : \E next \in NextBallots(c) :
                 \/ HClaim(c, change, next)
                 \/ \E counted \in SUBSET Replicas : HPropose(c, counted, change, next)
          \/ \E c \in Coordinators, b \in DOMAIN proposed, counted \in SUBSET Replicas :
                 HAcknowledge(c, b, counted)
          \/ \E r \in Replicas, b \in Ballot : HPromise(r, b)
          \/ \E r \in Replicas, b \in DOMAIN proposed : HAccept(r, b) \/ (Heals /\ HAdopt(r, b))
          \/ \E r \in Replicas, b \in Ballot, generation \in SlotFloor : MCFloor(r, b, generation)
          \/ \E q \in ReadId : MCReadBegins(q) \/ \E r \in Replicas : MCReport(r, q)
          \/ \E q \in ReadId, counted \in SUBSET Replicas :
                 \/ \E b \in {None} \cup DOMAIN proposed : HRead(q, counted, b)
                 \/ \E r \in Replicas : Collects /\ HCollect(r, q, counted)

MCSpec == MCInit /\ [][MCNext]_modelVars

(* A view for models in which no replica collects.  States that it merges have the same steps. *)
WithoutCollection ==
    <<group, promised, accepted, head, used, proposed, reply, disk, history, restarts,
      [q \in DOMAIN reads |-> [r \in DOMAIN reads[q] |-> ForReads(reads[q][r])]]>>

-----------------------------------------------------------------------------
(* The promises, each by its name. *)

THEOREM AnAcknowledgedWriteSurvives ==
    MCSpec => [](PromiseKept /\ OneHeadABallot /\ Agreement /\ AcknowledgedIsChosen)

THEOREM NoResponseIsOlderThanWhatAnyClientHadSeen ==
    MCSpec => [](ResponsesAreFresh /\ ReadsAreFresh /\ ReadsAreChosen)

THEOREM ARetriedWriteTakesEffectOnce == MCSpec => []WritesOnce

THEOREM AConditionHoldsWhenItsWriteTakesEffect == MCSpec => []ConditionsAreExact

THEOREM AVersionIsThereUntilItIsDeleted == MCSpec => [](VersionsAreExact /\ ForgottenWasDeleted)

THEOREM GenerationsCountTheWritesOfAPath == MCSpec => []GenerationChain

-----------------------------------------------------------------------------
(* The ballots and the operations of the models. *)
ThreeBallots == { BallotOf(1, 1), BallotOf(1, 2), BallotOf(2, 1) }
RaceBallots == { BallotOf(1, 1), BallotOf(1, 2) }
ReadBallots == { BallotOf(1, 2) }
OwnBallots == { BallotOf(1, 1), BallotOf(2, 1) }

Versioned(change) == [change EXCEPT !.versioned = TRUE]

OneWrite == { Plain("put", 1, 1), Plain("read", NoWrite, NoEtag) }
TwoWrites == { Plain("put", 1, 1), [Plain("put", 2, 2) EXCEPT !.condition = "absent"] }
WriteAndDelete ==
    { Plain("put", 1, 1),
      Plain("delete", 2, NoEtag),
      [Plain("put", 3, 3) EXCEPT !.condition = "absent"] }
Versions ==
    { Versioned(Plain("put", 1, 1)), Versioned(Plain("put", 2, 2)),
      [Plain("delete", 3, NoEtag) EXCEPT !.version = 1, !.condition = "etag_is", !.wantedEtag = 1] }
NullVersions == { Plain("put", 1, 1), Plain("mark", 2, NoEtag), Versioned(Plain("put", 3, 3)) }
=============================================================================
