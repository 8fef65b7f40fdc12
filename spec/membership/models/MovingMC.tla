------------------------------ MODULE MovingMC ------------------------------
(***************************************************************************)
(* Some steps of MovingNext, in a sensible order.  That leaves room for    *)
(* more than MovingAnyMC can search: a Copy between two writes, a Rejoin,  *)
(* a path that is forgotten, and a node 3, which only coordinates and may  *)
(* stay in any epoch.                                                      *)
(***************************************************************************)
EXTENDS MovingAnyMC

CopyRead == 0
HealingRead == 4
RejoinBallot == BallotOf(3, 2)

Holders == { n \in Node : n \in NodesOf(view[n]) }

-----------------------------------------------------------------------------
(* The replicas enter each epoch in a fixed order, and node 3 only before it coordinates. *)
MayEnter(n, epoch) ==
    CASE n = 1 -> view[2].epoch >= epoch
      [] n = 2 -> epoch = Move \/ (epoch = Move + 1 /\ past[2].arrived = Move /\ ~disk[2].behind)
      [] n = 3 -> view[1].epoch >= epoch /\ used[n] = None

MoveStep ==
    \/ \E n \in Node : MayEnter(n, view[n].epoch + 1) /\ Enter(n, ViewIn(view[n].epoch + 1))
    \/ accepted[1] # None /\ Drop(1)
    \/ /\ view[1].epoch = Move /\ received = {}
       /\ \/ CopyRead \notin DOMAIN reads /\ accepted[1] # None /\ MovingReport(1, CopyRead)
          \/ \E b, promise \in Ballot : past[2].copied = 0 /\ Copy(2, Move, CopyRead, {1}, b, promise)
          \/ FenceMove(1, Move) \/ Receive(2, Move)

WriteStep(b) ==
    \/ used[Owner(b)] = None /\ ~Claiming(b) /\ MovingPrepare(Owner(b), b)
    \/ b \in Holders /\ view[b].epoch = 0 /\ MovingClaim(b, b, None, ChangeAt(b))
    \/ \E r \in { n \in Holders : view[n] = began[Owner(b)] } :
           \/ b = used[Owner(b)] /\ b \notin DOMAIN proposed /\ MovingPromise(r, b)
           \/ MovingAccept(r, b)
    \/ Holders = {1, 2} /\ accepted[1] = b /\ MovingAdopt(2, b)

(* The source forgets the path before the move, and the receiver may take over its floor. *)
ForgetStep ==
    /\ Forgotten # None
    /\ \/ view[2].epoch = 0 /\ accepted[1] = Forgotten /\ MovingReport(1, HealingRead)
       \/ view[2].epoch = 0 /\ accepted[1] = Forgotten /\ Regroup(Exactly({1}))
       \/ view[1].epoch = Move /\ accepted[1] = None /\ promised[1] = Forgotten /\ MovingFloor(2, Forgotten, 0)

(* The receiver loses its disk, and asks the source.  The coordinator may restart meanwhile. *)
LostDiskStep ==
    \/ 2 \in Losing /\ view[1].epoch = Move /\ view[2].epoch = Move /\ disk[2].generation = 1 /\ MovingLose(2)
    \/ 1 \in Returning /\ disk[2].behind /\ Reports(HealingRead) # <<>> /\ Enter(1, ViewIn(0))
    \/ MovingFenceDisk(IF 1 \in disk[2].fencedBy THEN 3 ELSE 1, 2)
    \/ /\ disk[2].behind /\ FencedByAll(2)
       /\ \/ accepted[1] = None /\ MovingGather(2, HealingRead)
          \/ accepted[1] = None /\ HealingRead \in DOMAIN reads /\ Reports(HealingRead) = <<>>
             /\ MovingReport(1, HealingRead)
          \/ accepted[1] # None /\ HealingRead \notin DOMAIN reads /\ MovingPrepare(2, RejoinBallot)
          \/ used[2] = RejoinBallot /\ MovingPromise(1, RejoinBallot)
          \/ promised[1] = RejoinBallot /\ MovingRestart(3)
          \/ (promised[1] = RejoinBallot \/ Reports(HealingRead) # <<>>) /\ Regroup(Recovering(2, view[2], {1}))

HealStep ==
    \/ view[2].epoch = 0 /\ MovingCollect(1, HealingRead, Forgotten, {1})
    \/ MovingRejoin(2, RejoinBallot, {1})
    \/ MovingBack(2, HealingRead, {1})

CountStep(c, counted) ==
    \/ MovingPropose(c, used[c], None, counted, ChangeAt(used[c])) /\ UNCHANGED history
    \/ /\ MovingAcknowledge(c, used[c], counted)
       /\ returned' = returned \cup {used[c]}
       /\ UNCHANGED readStart

(* To save states, the group changes only for a coordinator that has replies to count. *)
RegroupFor(c, counted) ==
    LET b == used[c]
        HasReplied(r) == b = IF b \in DOMAIN proposed THEN reply[c][r].accepted ELSE reply[c][r].promised
    IN
    /\ IsQuorum(view[c], counted, BothSize)
    /\ b \in Ballot \ returned
    /\ \A r \in counted : HasReplied(r)
    /\ Regroup(Exactly(counted))

(* To save states, a fence is counted at once.  Only a source that may restart delays its fence. *)
MCNext ==
    IF past[1].kept = Move /\ past[2].fenced = 0 THEN CountFences(2, Move, {1}) /\ UNCHANGED history
    ELSE IF view[1].epoch = Move /\ past[1].kept = 0 /\ 1 \notin Returning
    THEN FenceMove(1, Move) /\ UNCHANGED history
    ELSE IF group = Exactly(Node)
    THEN /\ \/ MoveStep \/ ForgetStep \/ LostDiskStep
            \/ \E b \in Ballot : WriteStep(b)
            \/ \E c \in Node, counted \in Quorums : RegroupFor(c, counted)
         /\ UNCHANGED history
    ELSE \/ \E c \in Node, counted \in Quorums : CountStep(c, counted)
         \/ (HealStep \/ Regroup(Exactly(Node))) /\ UNCHANGED history

MCSpec == InitAmong(Decided, {Arrival}) /\ [][MCNext]_<<movingVars, history>>
=============================================================================
