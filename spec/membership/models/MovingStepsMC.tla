---------------------------- MODULE MovingStepsMC ---------------------------
(***************************************************************************)
(* Applies each action that MembershipTrace takes to all values of its     *)
(* parameters' types, and checks that the result is a behaviour of         *)
(* MovingSpec.  As in RegisterStepsMC, a fixed tour leads through states   *)
(* in which the actions are enabled, and one arbitrary step follows each.  *)
(***************************************************************************)
EXTENDS MovingAnyMC

VARIABLE toured     \* how many steps of the tour were taken, or Left

Left == 99

AnyInit ==
    \E replicas \in {Node}, preferred \in {1}, writeQuorum \in {2}, first \in {ViewIn(0)} :
        \E later \in {{}, Decided}, receives \in SUBSET {Arrival}, fenced \in [Node -> {0}] \cup [Node -> {Move}] :
            MovingInitFor(replicas, preferred, writeQuorum, first, later, receives, fenced)

AnyStep ==
    \/ \E g \in AnyGroup : Regroup(g)
    \/ \E n \in Node :
        \/ MovingRestart(n) \/ MovingLose(n) \/ Drop(n)
        \/ \E c \in Node : MovingFenceDisk(c, n)
        \/ \E v \in AnyView : Enter(n, v)
        \/ \E move \in 0..2 :
            FenceMove(n, move) \/ Receive(n, move) \/ \E counted \in SUBSET Node : CountFences(n, move, counted)
        \/ \E q \in ReadId :
            \/ MovingReport(n, q) \/ MovingGather(n, q)
            \/ \E counted \in SUBSET Node : MovingBack(n, q, counted)
        \/ \E b \in Ballot : MovingPromise(n, b)
        \/ \E b \in Ballot \cup {None} :
            \/ MovingPrepare(n, b) \/ MovingAccept(n, b) \/ MovingAdopt(n, b)
            \/ \E generation \in SlotFloor : MovingFloor(n, b, generation)
            \/ \E next \in Ballot \cup {None}, change \in TracedChange :
                \/ MovingClaim(n, b, next, change)
                \/ \E counted \in SUBSET Node : MovingPropose(n, b, next, counted, change)
            \/ \E q \in ReadId, counted \in SUBSET Node :
                \/ MovingAcknowledge(n, b, counted) \/ MovingRejoin(n, b, counted)
                \/ MovingRead(n, q, counted, b) \/ MovingCollect(n, q, b, counted)
                \/ \E move \in 0..2, promise \in Ballot \cup {None} : Copy(n, move, q, counted, b, promise)

Tour ==
    \/ toured = 0 /\ past[2].fenced = 0 /\ arrivals # {} /\ Enter(1, ViewIn(Move))
    \/ toured = 1 /\ Enter(2, ViewIn(Move))
    \/ toured = 2 /\ MovingClaim(1, 1, None, ChangeAt(1))
    \/ toured = 3 /\ MovingAccept(2, 1)
    \/ toured = 4 /\ MovingReport(1, 1)
    \/ toured = 5 /\ MovingReport(2, 1)
    \/ toured = 6 /\ MovingPrepare(2, 6)
    \/ toured = 7 /\ MovingPromise(1, 6)
    \/ toured = 8 /\ MovingPromise(2, 6)
    \/ toured = 9 /\ Regroup(Exactly({1}))
    \/ toured = 10 /\ Regroup(Exactly(Node))
    \/ toured = 11 /\ MovingLose(2)
    \/ toured = 12 /\ MovingFenceDisk(1, 2)
    \/ toured = 13 /\ MovingGather(2, 2)
    \/ toured = 14 /\ Regroup(Exactly({1}))
    \/ toured = 15 /\ Enter(1, ViewIn(0))
    \/ toured = 16 /\ MovingReport(1, 1)
    \/ toured = 17 /\ MovingCollect(1, 1, 1, {1})
    \/ toured = 18 /\ Enter(1, ViewIn(Move))
    \/ toured = 19 /\ MovingReport(1, 2)
    \/ toured = 20 /\ Regroup(Exactly(Node))
    \/ toured = 21 /\ FenceMove(1, Move)
    \/ toured = 22 /\ CountFences(2, Move, {1})
    \/ toured = 23 /\ Enter(1, ViewIn(Move + 1))

StepsNext ==
    /\ \/ Tour /\ toured' = toured + 1
       \/ toured # Left /\ AnyStep /\ toured' = Left
    /\ UNCHANGED history

StepsInit == AnyInit /\ toured = 0 /\ returned = {} /\ readStart = <<>>

StepsSpec == StepsInit /\ [][StepsNext]_<<movingVars, history, toured>>

THEOREM AReplayIsABehaviourOfTheMovingRegister == StepsSpec => MovingSpec
=============================================================================
