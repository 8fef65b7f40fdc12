------------------------------ MODULE MovingMC ------------------------------
(***************************************************************************)
(* Bounded models of MovingRegister.  A slot moves from node 1 to node 2   *)
(* while clients write and read.  Node 3 only coordinates, and may stay in *)
(* any epoch.  Replicas promise and accept the requests of any epoch.      *)
(*                                                                         *)
(* The promises rest on assumptions that MovingSpec does not contain.      *)
(* Membership and its models have the guards that establish them.          *)
(*                                                                         *)
(*  - All nodes take their views from one sequence of epochs.              *)
(*  - Receive comes after the source has entered the move, and before the  *)
(*    move finishes.  MembershipTrace checks that the Receive exists, but  *)
(*    a trace does not order these events.                                 *)
(*  - A move does not advance while its receiver recovers from a lost      *)
(*    disk.                                                                *)
(*  - A node answers no request while its epoch does not give it the slot. *)
(*  - A replica reports only to reads of the epoch that it is in.          *)
(*  - No head up to the ballot `forgotten` has a version.  The guards of a *)
(*    move do not protect those heads.                                     *)
(***************************************************************************)
EXTENDS MovingRegister

CONSTANTS
    Reader,         \* the nodes that read; each uses its own number as the id of its read
    Forgotten,      \* the ballot of an empty head that the source may collect, or None
    LosesDisk       \* whether the receiver may lose its disk during the move

VARIABLES
    returned,       \* history: the ballots whose heads clients have been given
    readStart,      \* history: reader -> `returned` and its epoch when its read began
    readResult      \* history: reader -> the ballot that its read returned

history == <<returned, readStart, readResult>>

Move == 1
CopyRead == 0
HealingRead == 4
RejoinBallot == BallotOf(3, 2)

ViewIn(epoch) ==
    LET source == IF epoch > Move THEN 2 ELSE 1
        target == IF epoch < Move THEN 1 ELSE 2
    IN  [epoch |-> epoch, move |-> IF epoch = Move THEN Move ELSE 0, serving |-> Node,
         first |-> source, source |-> Side({source}, 1), target |-> Side({target}, 1)]

Holders == { n \in Node : n \in NodesOf(view[n]) }
Quorums == SUBSET {1, 2} \ {{}}

(* The ballot is also the id of the write, so `recent` lists all writes that a head includes. *)
ChangeAt(b) ==
    IF b = Forgotten THEN Traced(Plain("read", NoWrite, NoEtag))
    ELSE [Traced(Plain("put", b, 1)) EXCEPT !.held = <<NullVersion>>]

MCInit ==
    /\ MovingInitFor(Node, 1, Cardinality(Node), ViewIn(0), Forgotten)
    /\ returned = {}
    /\ readStart = <<>>
    /\ readResult = <<>>

-----------------------------------------------------------------------------
(* The replicas enter each epoch in a fixed order, and node 3 only before it coordinates. *)
MayEnter(n, epoch) ==
    CASE n = 1 -> view[2].epoch >= epoch
      [] n = 2 -> epoch = Move \/ (epoch = Move + 1 /\ received # {} /\ ~disk[2].behind)
      [] n = 3 -> view[1].epoch >= epoch /\ used[n] = None /\ n \notin DOMAIN readStart

MoveStep ==
    \/ \E n \in Node : MayEnter(n, view[n].epoch + 1) /\ Enter(n, ViewIn(view[n].epoch + 1))
    \/ accepted[1] # None /\ Drop(1)
    \/ /\ view[1].epoch = Move /\ received = {} /\ ~disk[2].behind
       /\ \/ CopyRead \notin DOMAIN reads /\ accepted[1] # None /\ MovingReport(1, CopyRead)
          \/ \E b, promise \in Ballot : copied[2] = 0 /\ Copy(2, Move, CopyRead, {1}, b, promise)
          \/ Receive(2, Move)

WriteStep(b) ==
    \/ used[Owner(b)] = None /\ ~Claiming(b) /\ MovingPrepare(Owner(b), b)
    \/ b \in Holders /\ view[b].epoch = 0 /\ MovingClaim(b, b, None, ChangeAt(b))
    \/ \E r \in Holders \cap NodesOf(began[Owner(b)]) :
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
    \/ LosesDisk /\ view[1].epoch = Move /\ view[2].epoch = Move /\ disk[2].generation = 1 /\ MovingLose(2)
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

BeginRead(c) ==
    /\ c \notin DOMAIN readStart
    /\ readStart' = readStart @@ (c :> [returned |-> returned, epoch |-> view[c].epoch])
    /\ UNCHANGED <<movingVars, returned, readResult>>

IsReading(c) == c \in DOMAIN readStart \ DOMAIN readResult /\ readStart[c].epoch = view[c].epoch

ReportTo(c) ==
    \E r \in Holders :
        IsReading(c) /\ view[r].epoch = view[c].epoch /\ ReportsBy(r, c) = {} /\ MovingReport(r, c)

CountStep(c, counted) ==
    \/ MovingPropose(c, used[c], None, counted, ChangeAt(used[c])) /\ UNCHANGED history
    \/ /\ MovingAcknowledge(c, used[c], counted)
       /\ returned' = returned \cup {used[c]}
       /\ UNCHANGED <<readStart, readResult>>
    \/ \E b \in DOMAIN proposed \cup {None} :
           /\ IsReading(c) /\ MovingRead(c, c, counted, b)
           /\ returned' = returned \cup ({b} \ {None})
           /\ readResult' = readResult @@ (c :> b)
           /\ UNCHANGED readStart

(* To save states, the group changes only for a coordinator that has replies to count. *)
RegroupFor(c, counted) ==
    LET b == used[c]
        HasReplied(r) == b = IF b \in DOMAIN proposed THEN reply[c][r].accepted ELSE reply[c][r].promised
    IN
    /\ IsQuorum(view[c], counted, BothSize)
    /\ \/ b \in Ballot \ returned /\ (\A r \in counted : HasReplied(r)) /\ Regroup(Exactly(counted))
       \/ IsReading(c) /\ counted = DOMAIN Reports(c) /\ Regroup(OfSource(view[c]))

MCNext ==
    IF group = Exactly(Node)
    THEN \/ \E c \in Reader : BeginRead(c)
         \/ /\ \/ MoveStep \/ ForgetStep \/ LostDiskStep
               \/ \E b \in Ballot : WriteStep(b)
               \/ \E c \in Reader : ReportTo(c)
               \/ \E c \in Node, counted \in Quorums : RegroupFor(c, counted)
            /\ UNCHANGED history
    ELSE \/ \E c \in Node, counted \in Quorums : CountStep(c, counted)
         \/ (HealStep \/ Regroup(Exactly(Node))) /\ UNCHANGED history

MCSpec == MCInit /\ [][MCNext]_<<movingVars, history>>

-----------------------------------------------------------------------------
Includes(h, b) == Members(HeadAt(b).recent) \subseteq Members(h.recent)

(* Whatever their epochs, no proposal overwrites unseen a head that a client was given. *)
ProposalsAgree ==
    \A b \in returned, later \in DOMAIN proposed : later > b => Includes(HeadAt(later), b)

(* The source has every such head until the move has finished, and then the target has. *)
ReturnedWritesSurvive ==
    \A b \in returned, r \in view[2].source.replicas : Includes(head[r], b)

(* A read includes every head that a client had been given before the read began. *)
ReadsStayFresh ==
    \A c \in DOMAIN readResult : \A b \in readStart[c].returned : Includes(HeadAt(readResult[c]), b)

THEOREM AMovingRegisterKeepsItsWrites ==
    MCSpec => [](ProposalsAgree /\ ReturnedWritesSurvive /\ ReadsStayFresh)
=============================================================================
