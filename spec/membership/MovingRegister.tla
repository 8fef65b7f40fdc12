--------------------------- MODULE MovingRegister ---------------------------
(***************************************************************************)
(* The register of Healing, for a path whose slot moves between nodes.  A  *)
(* trace that MembershipTrace accepts is a behaviour of MovingSpec.        *)
(*                                                                         *)
(* Membership describes the same protocol with simpler heads and messages. *)
(* This module has the actions of Register instead, and those guards of    *)
(* Membership that a trace can show.  Each node counts quorums by the      *)
(* epoch that it is in (Joint).  The actions of Register take their        *)
(* replica set from `group`, so Regroup may set that to any value, and     *)
(* each action here requires the value that its epoch implies.             *)
(*                                                                         *)
(* A durable event is written when it is on disk, which may be an epoch    *)
(* after it was decided.  So replicas answer any request here, but an      *)
(* answer counts only with the quorums of the epoch in which it was given. *)
(*                                                                         *)
(* A trace orders a Receive after the fences of the source, but not before *)
(* or after the steps of coordinators.  Guards that relate these hold in   *)
(* either order: IsHandedOver is checked by both sides, and some facts are *)
(* chosen in advance.                                                      *)
(*                                                                         *)
(* MovingAnyMC checks the promises.                                        *)
(***************************************************************************)
EXTENDS TracedRegister, Joint

VARIABLES
    view,          \* [Node -> view]: the epoch that the node is in
    began,         \* [Node -> view]: that of its last attempt
    gathered,      \* [Node -> view]: that of its last Gather
    past,          \* [Node -> the latest epochs of some of its steps]: see NoPast
    repliedIn,     \* [Node -> [Node -> epoch]]: in which reply[c][r] was given
    reportedIn,    \* read id -> a set of [node, epoch, promised, accepted], one for each report
    received,      \* a set of [move, promised, accepted]: the ballots of a receiver at its Receive
    required,      \* epoch -> the highest ballot that was proposed or acknowledged in it
    answered,      \* epoch -> the highest ballot that was acknowledged or read in it
    forgotten,     \* [promised, accepted]: the highest ballots of the rows collected so far
    epochs,        \* chosen in advance: epoch -> view, as the cluster decides them
    arrivals       \* chosen in advance: the [node, move] of each Receive

answerVars == <<past, repliedIn, reportedIn>>
countVars == <<required, answered, forgotten>>
fixedVars == <<epochs, arrivals>>
epochVars == <<view, began, gathered, answerVars, received, countVars, fixedVars>>
movingVars == <<vars, epochVars>>

(* The node has the epoch `kept` on its disk.  The last four fields name a move by the epoch in *)
(* which it began.  For `owesFloor`, see ShowsFloor.                                            *)
NoPast ==
    [entered |-> 0, voted |-> 0, kept |-> 0, fenced |-> 0, copied |-> 0, arrived |-> 0, owesFloor |-> 0]

NothingForgotten == [promised |-> None, accepted |-> None]

ByEpoch(views) == [epoch \in { v.epoch : v \in views } |-> CHOOSE v \in views : v.epoch = epoch]

(* `fenced` is 0 for every node, except in a piece of a run that lacks a CountFences. *)
MovingInitFor(replicas, preferred, writeQuorum, first, later, receives, fenced) ==
    /\ InitFor(replicas, preferred, writeQuorum)
    /\ epochs = (0 :> first) @@ ByEpoch(later)
    /\ arrivals = receives
    /\ forgotten = NothingForgotten
    /\ view = [n \in Node |-> epochs[0]]
    /\ began = view
    /\ gathered = view
    /\ past = [n \in Node |-> [NoPast EXCEPT !.fenced = fenced[n]]]
    /\ repliedIn = [c \in Node |-> [r \in Node |-> 0]]
    /\ reportedIn = <<>>
    /\ received = {}
    /\ required = <<>>
    /\ answered = <<>>

(* In an action, TLC makes a successor for each witness of an \E, and under an \A for each *)
(* combination of witnesses.  It evaluates a comparison just once.                         *)
Once(guard) == guard = TRUE

-----------------------------------------------------------------------------
Group(replicas, preferred, size) ==
    [replicas |-> replicas, preferred |-> preferred, writeQuorum |-> size]

OfSource(v) == Group(v.source.replicas, v.first, v.source.writeQuorum)
Exactly(counted) == Group(counted, 1, Cardinality(counted))

(* A head counts as chosen if so many hold it that they include a write quorum of both sides. *)
Recovering(n, v, counted) ==
    LET Certain(side) == side.writeQuorum + Cardinality(NodesOf(v) \ side.replicas)
    IN  Group((counted \cup {n}) \cap NodesOf(v), 1, Max(Certain(v.source), Certain(v.target)))

(* Nodes that do not serve count no replies, so they need not learn of a lost disk. *)
IsNewlyFenced(n) ==
    disk[n].behind /\ ~FencedByAll(n) /\ view[n].serving \ {n} \subseteq disk[n].fencedBy

Regroup(g) ==
    /\ group' = g
    /\ disk' = [n \in Node |->
           IF IsNewlyFenced(n) THEN [disk[n] EXCEPT !.fencedBy = Node \ {n}] ELSE disk[n]]
    /\ UNCHANGED <<promised, accepted, head, used, proposed, reply, reads, epochVars>>

-----------------------------------------------------------------------------
(* The epoch of an answer. *)

(* A restart may take a node back to an earlier epoch, but not before one that it has kept. *)
AnswersIn(r) == Max(view[r].epoch, past[r].kept)

(* Epochs are compared by their quorums, because no event shows a restart in epoch 0. *)
IsLike(epoch, v) == epochs[epoch].source = v.source /\ epochs[epoch].target = v.target

ReportedTo(q) == IF q \in DOMAIN reportedIn THEN reportedIn[q] ELSE {}

(* In an earlier epoch, a replica may not have the slot yet.  In a later one, it may have lost *)
(* it.                                                                                         *)
HaveReplied(counted, c, v) == \A r \in counted : IsLike(repliedIn[c][r], v)

ReportersIn(v, q, b) ==
    { report.node : report \in { each \in ReportedTo(q) : each.accepted = b /\ IsLike(each.epoch, v) } }

(* The node has voted in a later epoch than the move v, where the source had no say. *)
HasVotedAfter(n, v) == past[n].voted > v.epoch /\ epochs[past[n].voted].source # v.source

-----------------------------------------------------------------------------
(* What a move hands over. *)

Raised(highest, epoch, b) ==
    IF epoch \in DOMAIN highest THEN [highest EXCEPT ![epoch] = Max(@, b)] ELSE (epoch :> b) @@ highest

(* No ballot of an epoch before the move is above b. *)
IsCovered(highest, move, b) ==
    \A epoch \in DOMAIN highest : epoch < move => highest[epoch] <= b

(* A receiver has promised every ballot that earlier epochs propose, and holds every head that *)
(* they return to clients, or a later one.  A coordinator may count its replies after the      *)
(* Receive, so the steps of both check this.                                                   *)
IsHandedOver(receipts, proposals, responses) ==
    \A receipt \in receipts :
        /\ IsCovered(proposals, receipt.move, receipt.promised)
        /\ IsCovered(responses, receipt.move, receipt.accepted)

AddsReceipt(receipt) == IsHandedOver({receipt}, required, answered) /\ received' = received \cup {receipt}

(* A receiver need not hold a path that was forgotten before.  It takes over the floor of the   *)
(* slot instead, which a trace shows only when the path is next used.                           *)
HasOnlyFloor(n) == accepted'[n] = None /\ forgotten # NothingForgotten

(* The receiver shows the ballots that it has after this step. *)
GivesReceipt(n, move) ==
    LET excused == IF HasOnlyFloor(n) THEN forgotten ELSE NothingForgotten
    IN
    /\ AddsReceipt([move |-> move, promised |-> Max(promised'[n], excused.promised),
                    accepted |-> Max(accepted'[n], excused.accepted)])
    /\ past' = [past EXCEPT ![n].arrived = Max(@, move),
                            ![n].owesFloor = IF HasOnlyFloor(n) THEN move ELSE 0]

(* A receiver that had only a floor shows it before it next promises or accepts. *)
ShowsFloor(r) ==
    IF past[r].owesFloor = 0 THEN UNCHANGED received
    ELSE AddsReceipt([move |-> past[r].owesFloor, promised |-> promised[r], accepted |-> forgotten.accepted])

Votes(r, c) ==
    /\ ShowsFloor(r)
    /\ repliedIn' = IF reply'[c][r] = reply[c][r] THEN repliedIn
                    ELSE [repliedIn EXCEPT ![c][r] = AnswersIn(r)]
    /\ past' = [past EXCEPT ![r].voted = Max(@, view[r].epoch), ![r].owesFloor = 0]
    /\ UNCHANGED <<view, gathered, reportedIn, countVars, fixedVars>>

-----------------------------------------------------------------------------
(* The coordinator's steps. *)

Begins(c) == began' = [began EXCEPT ![c] = view[c]]

(* A quorum of the coordinator's epoch supports a proposal or a response.  Either may be None. *)
Counts(c, counted, Size(_), proposal, response) ==
    /\ IsQuorum(view[c], counted, Size)
    /\ IsHandedOver(received, view[c].epoch :> proposal, view[c].epoch :> response)
    /\ required' = Raised(required, view[c].epoch, proposal)
    /\ answered' = Raised(answered, view[c].epoch, response)
    /\ UNCHANGED <<view, began, gathered, answerVars, received, forgotten, fixedVars>>

MovingPrepare(c, b) ==
    /\ Prepare(c, b)
    /\ Begins(c)
    /\ UNCHANGED <<view, gathered, answerVars, received, countVars, fixedVars>>

(* After a Drop, the claimant's own row no longer shows that it has claimed. *)
MovingClaim(c, b, next, change) ==
    /\ c = epochs[0].first
    /\ b \notin DOMAIN proposed
    /\ Claim(c, b, next, change)
    /\ Begins(c)
    /\ Votes(c, c)

MovingPropose(c, b, next, counted, change) ==
    /\ group = Exactly(counted)
    /\ began[c].epoch = view[c].epoch
    /\ HaveReplied(counted, c, view[c])
    /\ Counts(c, counted, ReadSize, b, None)
    /\ Propose(c, b, next, counted, change)

MovingAcknowledge(c, b, counted) ==
    /\ group = Exactly(counted)
    /\ began[c].epoch = view[c].epoch
    /\ HaveReplied(counted, c, view[c])
    /\ Counts(c, counted, WriteSize, b, b)
    /\ Acknowledge(c, b, counted)

MovingRead(c, q, counted, b) ==
    /\ group = OfSource(view[c])
    /\ counted \subseteq ReportersIn(view[c], q, b)
    /\ Counts(c, counted, BothSize, None, b)
    /\ Read(q, counted, b)

-----------------------------------------------------------------------------
(* The replica's steps. *)

MovingPromise(r, b) == Promise(r, b) /\ Votes(r, Owner(b)) /\ UNCHANGED began
MovingAccept(r, b) == Accept(r, b) /\ Votes(r, Owner(b)) /\ UNCHANGED began

MovingReport(r, q) ==
    LET report == [node |-> r, epoch |-> AnswersIn(r), promised |-> promised[r], accepted |-> accepted[r]]
    IN
    /\ Report(r, q)
    /\ reportedIn' = (q :> ReportedTo(q) \cup {report}) @@ reportedIn
    /\ past' = [past EXCEPT ![r].voted = Max(@, view[r].epoch)]
    /\ UNCHANGED <<view, began, gathered, repliedIn, received, countVars, fixedVars>>

MovingAdopt(r, b) ==
    /\ Adopt(r, b)
    /\ ShowsFloor(r)
    /\ UNCHANGED <<view, began, gathered, answerVars, countVars, fixedVars>>

MovingRestart(n) == Restart(n) /\ UNCHANGED epochVars
MovingFloor(r, b, generation) == Floor(r, b, generation) /\ UNCHANGED epochVars
MovingFenceDisk(c, n) == FenceDisk(c, n) /\ UNCHANGED epochVars

(* Every node must recover, because it may hold the slot in an epoch that it has yet to enter. *)
MovingLose(n) ==
    /\ n \in group.replicas
    /\ Lose(n)
    /\ past' = [past EXCEPT ![n].owesFloor = 0]
    /\ UNCHANGED <<view, began, gathered, repliedIn, reportedIn, received, countVars, fixedVars>>

-----------------------------------------------------------------------------
(* Healing.  A step is checked by the epoch in which its work began. *)

(* All replicas of an epoch without a move have reported in it.  During a move, the source does *)
(* not speak for a receiver, which may still hold what was deleted.                             *)
HaveAllReported(v, q, b, counted) ==
    /\ v.move = 0
    /\ counted = v.source.replicas
    /\ counted \subseteq ReportersIn(v, q, b) \cup ReportersIn(v, q, None)

(* `forgotten` excuses a receiver, so it takes only the promise of the row itself.  A higher one *)
(* that Collect takes over belongs to another replica, and counts when that one collects.        *)
MovingCollect(r, q, b, counted) ==
    /\ Once(\E e \in DOMAIN epochs : HaveAllReported(epochs[e], q, b, counted))
    /\ Collect(r, q, b, counted)
    /\ forgotten' = [promised |-> Max(forgotten.promised, promised[r]), accepted |-> Max(forgotten.accepted, b)]
    /\ UNCHANGED <<view, began, gathered, answerVars, received, required, answered, fixedVars>>

(* A receiver that is the whole target recovers from the source, which has been part of every *)
(* quorum unless the move has finished.                                                       *)
HasEnough(n, v, counted) ==
    LET isSole == v.target.replicas = {n} /\ n \notin v.source.replicas /\ ~HasVotedAfter(n, v)
        asked == IF isSole THEN [v EXCEPT !.target = v.source] ELSE v
    IN  IsQuorum(asked, counted \cap NodesOf(asked), OthersSize)

(* A receiver that has lost its disk may have had no ballots to show at its Receive. *)
Recovers(n, v) ==
    /\ IF disk[n].behind /\ v.move # 0 /\ past[n].arrived = v.move
       THEN GivesReceipt(n, v.move) ELSE UNCHANGED <<received, past>>
    /\ UNCHANGED <<view, began, gathered, repliedIn, reportedIn, countVars, fixedVars>>

MovingRejoin(n, b, counted) ==
    /\ group = Recovering(n, began[n], counted)
    /\ HasEnough(n, began[n], counted)
    /\ HaveReplied(counted, n, began[n])
    /\ Rejoin(n, b, counted)
    /\ Recovers(n, began[n])

MovingGather(n, q) ==
    /\ Gather(n, q)
    /\ gathered' = [gathered EXCEPT ![n] = view[n]]
    /\ UNCHANGED <<view, began, answerVars, received, countVars, fixedVars>>

(* A node without the slot has nothing to recover, unless it has had the slot in a later epoch. *)
MovingBack(n, q, counted) ==
    /\ group = Recovering(n, gathered[n], counted)
    /\ IF n \in group.replicas
       THEN HasEnough(n, gathered[n], counted \cap ReportersIn(gathered[n], q, None))
       ELSE Max(past[n].voted, past[n].arrived) <= gathered[n].epoch
    /\ Back(n, q, counted)
    /\ Recovers(n, gathered[n])

-----------------------------------------------------------------------------
(* A move. *)

Before(epoch) == epochs[Most({ e \in DOMAIN epochs : e < epoch })]

(* A slot gets other replicas only by a move, which keeps its sides until it ends. *)
Follows(v, next) ==
    /\ next.source \in {v.source, v.target}
    /\ IF next.move = 0 THEN ~IsMoving(next)
       ELSE IF next.move = v.move THEN IsLike(v.epoch, next)
       ELSE next.move \in (v.epoch + 1)..next.epoch

(* If the sizes change, a quorum of the replicas that stay may lack a write. *)
Receivers(v) ==
    LET Sizes(side) == <<Cardinality(side.replicas), side.writeQuorum>>
    IN  IF Sizes(v.source) = Sizes(v.target) THEN Gaining(v) ELSE v.target.replicas

(* A move finishes only after its copies.  The node n must have made its own by now, so the *)
(* target counts no answer of a receiver that lacks the slot.                               *)
HaveReceived(n, v) ==
    /\ \A r \in Receivers(v) : [node |-> r, move |-> v.move] \in arrivals
    /\ n \in Receivers(v) => past[n].arrived >= v.move

(* All nodes take their views from one sequence.  A node may skip epochs, or restart in an *)
(* earlier one.                                                                            *)
Enter(n, v) ==
    LET passed == { e \in DOMAIN epochs : past[n].entered < e /\ e <= v.epoch }
    IN
    /\ v.epoch \in DOMAIN epochs
    /\ v = epochs[v.epoch]
    /\ \A e \in passed : Follows(Before(e), epochs[e])
    /\ \A e \in passed : epochs[e].source # Before(e).source => HaveReceived(n, Before(e))
    /\ view' = [view EXCEPT ![n] = v]
    /\ past' = [past EXCEPT ![n].entered = Max(@, v.epoch)]
    /\ UNCHANGED <<vars, began, gathered, repliedIn, reportedIn, received, countVars, fixedVars>>

(* Fence of Membership: the node tells a receiver that the epoch is on its disk.  From now on,  *)
(* no earlier epoch can count its answers (AnswersIn).                                          *)
FenceMove(n, epoch) ==
    /\ epoch \in DOMAIN epochs
    /\ epoch <= past[n].entered
    /\ past' = [past EXCEPT ![n].kept = Max(@, epoch)]
    /\ UNCHANGED <<vars, view, began, gathered, repliedIn, reportedIn, received, countVars, fixedVars>>

(* The receiver has heard this from a member of every quorum of the source. *)
CountFences(n, move, counted) ==
    /\ move = view[n].move
    /\ n \in Receivers(view[n])
    /\ counted \subseteq view[n].source.replicas
    /\ Cardinality(counted) >= BothSize(view[n].source)
    /\ \A r \in counted : past[r].kept >= move
    /\ past' = [past EXCEPT ![n].fenced = Max(@, move)]
    /\ UNCHANGED <<vars, view, began, gathered, repliedIn, reportedIn, received, countVars, fixedVars>>

SetRow(n, promise, b) ==
    /\ promised' = [promised EXCEPT ![n] = promise]
    /\ accepted' = [accepted EXCEPT ![n] = b]
    /\ head' = [head EXCEPT ![n] = HeadAt(b)]
    /\ UNCHANGED <<group, used, proposed, reply, reads, disk>>

(* Copy of Membership: a quorum of the source has reported b to the read q during the move, and *)
(* the receiver takes over their promises.  Its own promise may be a mere floor, which does not *)
(* bind it, unless it has voted since the move finished.                                        *)
Copy(n, move, q, counted, b, promise) ==
    LET views == { epochs[e] : e \in { each \in DOMAIN epochs : epochs[each].move = move } }
        v == CHOOSE each \in views : TRUE
    IN
    /\ MayVote(n)
    /\ move # 0 /\ views # {}
    /\ past[n].entered >= move
    /\ b \in DOMAIN proposed
    /\ n \in v.target.replicas
    /\ counted \subseteq v.source.replicas \cap ReportersIn(v, q, b)
    /\ Cardinality(counted) >= BothSize(v.source)
    /\ \A r \in counted : Once(\E report \in ReportedTo(q) : report.node = r /\ report.promised <= promise)
    /\ accepted[n] <= b
    /\ HasVotedAfter(n, v) /\ accepted[n] # b => promised[n] <= b
    /\ promise >= Max(b, promised[n])
    /\ IsCovered(required, move, promise)
    /\ SetRow(n, promise, b)
    /\ past' = [past EXCEPT ![n].copied = move]
    /\ UNCHANGED <<view, began, gathered, repliedIn, reportedIn, received, countVars, fixedVars>>

(* The receiver has copied the head, or holds one above all proposals of earlier epochs. *)
Receive(n, move) ==
    /\ [node |-> n, move |-> move] \in arrivals
    /\ move = view[n].move
    /\ past[n].fenced >= move
    /\ past[n].copied # move => IsCovered(required, move, Max(accepted[n], forgotten.promised))
    /\ UNCHANGED <<vars, view, began, gathered, repliedIn, reportedIn, countVars, fixedVars>>
    /\ IF disk[n].behind THEN past' = [past EXCEPT ![n].arrived = Max(@, move)] /\ UNCHANGED received
       ELSE GivesReceipt(n, move)

(* The latest epoch that the node has ever been in does not give it the slot. *)
Drop(n) ==
    /\ n \notin NodesOf(epochs[past[n].entered])
    /\ SetRow(n, None, None)
    /\ past' = [past EXCEPT ![n].kept = past[n].entered, ![n].owesFloor = 0]
    /\ UNCHANGED <<view, began, gathered, repliedIn, reportedIn, received, countVars, fixedVars>>

-----------------------------------------------------------------------------
(* Every argument ranges over its whole type.  Models replace these sets by small ones. *)
AnySide == [replicas : SUBSET Node, writeQuorum : Nat]
AnyGroup == [replicas : SUBSET Node, preferred : Node, writeQuorum : Nat]
AnyMove == Nat
AnyView == [epoch : Nat, move : Nat, serving : SUBSET Node, first : Node, source : AnySide, target : AnySide]

MovingInit ==
    \E g \in AnyGroup, first \in AnyView, later \in SUBSET AnyView :
        \E receives \in SUBSET [node : Node, move : AnyMove], fenced \in [Node -> AnyMove \cup {0}] :
            MovingInitFor(g.replicas, g.preferred, g.writeQuorum, first, later, receives, fenced)

MovingNext ==
    \/ \E g \in AnyGroup : Regroup(g)
    \/ \E n \in Node :
        \/ MovingRestart(n) \/ MovingLose(n) \/ Drop(n)
        \/ \E c \in Node : MovingFenceDisk(c, n)
        \/ \E v \in AnyView : Enter(n, v)
        \/ \E move \in AnyMove :
            FenceMove(n, move) \/ Receive(n, move) \/ \E counted \in SUBSET Node : CountFences(n, move, counted)
        \/ \E q \in ReadId : MovingReport(n, q) \/ MovingGather(n, q)
        \/ \E b \in Ballot :
            \/ MovingPrepare(n, b) \/ MovingPromise(n, b) \/ MovingAccept(n, b) \/ MovingAdopt(n, b)
            \/ \E generation \in SlotFloor : MovingFloor(n, b, generation)
            \/ \E counted \in SUBSET Node : MovingAcknowledge(n, b, counted) \/ MovingRejoin(n, b, counted)
            \/ \E next \in Ballot \cup {None}, change \in TracedChange :
                \/ MovingClaim(n, b, next, change)
                \/ \E counted \in SUBSET Node : MovingPropose(n, b, next, counted, change)
        \/ \E q \in ReadId, counted \in SUBSET Node :
            \/ MovingBack(n, q, counted)
            \/ \E b \in Ballot \cup {None} : MovingRead(n, q, counted, b) \/ MovingCollect(n, q, b, counted)
            \/ \E move \in AnyMove, b, promise \in Ballot : Copy(n, move, q, counted, b, promise)

MovingSpec == MovingInit /\ [][MovingNext]_movingVars
=============================================================================
