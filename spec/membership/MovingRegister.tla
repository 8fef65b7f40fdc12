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
(* after it was decided.  So a trace does not show in which epoch a        *)
(* replica answered, and replicas answer any request here.  IsHandedOver   *)
(* states the effect that the fence of Membership must have instead.       *)
(*                                                                         *)
(* MovingMC checks the promises, and lists what they assume beyond these   *)
(* guards.                                                                 *)
(***************************************************************************)
EXTENDS TracedRegister, Joint

VARIABLES
    view,          \* [Node -> view]: the epoch that the node is in
    began,         \* [Node -> view]: that of its last attempt
    gathered,      \* [Node -> view]: that of its last Gather
    moves,         \* the epoch in which a move began -> a view of that move
    stable,        \* the replica sets of the epochs without a move
    out,           \* the nodes that have lost the slot, and not received it since
    copied,        \* [Node -> epoch]: the last move in which the node took a Copy
    received,      \* a set of [move, promised, accepted]: the ballots of a receiver at its Receive
    required,      \* epoch -> the highest ballot that was proposed or acknowledged in it
    answered,      \* epoch -> the highest ballot that was acknowledged or read in it
    claimant,      \* the preferred replica before the first epoch; never changes
    forgotten      \* no replica collects the path with a higher promise; None if none ever collects
                   \* it.  This is chosen in advance, as nothing orders a Collect before a Receive.

viewVars == <<view, moves, stable>>
moveVars == <<out, copied, received>>
fixedVars == <<claimant, forgotten>>
epochVars == <<viewVars, moveVars, fixedVars, began, gathered, required, answered>>
movingVars == <<vars, epochVars>>

MovingInitFor(replicas, preferred, writeQuorum, first, b) ==
    /\ InitFor(replicas, preferred, writeQuorum)
    /\ view = [n \in Node |-> first]
    /\ began = view
    /\ gathered = view
    /\ moves = <<>>
    /\ stable = {first.source.replicas}
    /\ out = {}
    /\ copied = [n \in Node |-> 0]
    /\ received = {}
    /\ required = <<>>
    /\ answered = <<>>
    /\ claimant = first.first
    /\ forgotten = b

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
(* The coordinator's steps. *)

Raised(highest, epoch, b) ==
    IF epoch \in DOMAIN highest THEN [highest EXCEPT ![epoch] = Max(@, b)] ELSE (epoch :> b) @@ highest

(* No ballot of an epoch before the move is above b, unless it is forgotten. *)
IsCovered(highest, move, b) ==
    \A epoch \in DOMAIN highest : epoch < move => highest[epoch] <= Max(b, forgotten)

(* A receiver has promised every ballot that earlier epochs propose, and holds every head that *)
(* they return to clients, or a later one.  A coordinator may count its replies after the      *)
(* Receive, so the steps of both check this.                                                   *)
IsHandedOver(receipts, proposals, responses) ==
    \A receipt \in receipts :
        /\ IsCovered(proposals, receipt.move, receipt.promised)
        /\ IsCovered(responses, receipt.move, receipt.accepted)

Begins(c) ==
    /\ began' = [began EXCEPT ![c] = view[c]]
    /\ UNCHANGED <<viewVars, moveVars, fixedVars, gathered, required, answered>>

(* A quorum of the coordinator's epoch supports a proposal or a response.  Either may be None. *)
Counts(c, counted, Size(_), proposal, response) ==
    /\ IsQuorum(view[c], counted, Size)
    /\ IsHandedOver(received, view[c].epoch :> proposal, view[c].epoch :> response)
    /\ required' = Raised(required, view[c].epoch, proposal)
    /\ answered' = Raised(answered, view[c].epoch, response)
    /\ UNCHANGED <<viewVars, moveVars, fixedVars, began, gathered>>

MovingPrepare(c, b) == Prepare(c, b) /\ Begins(c)

MovingClaim(c, b, next, change) == c = claimant /\ Claim(c, b, next, change) /\ Begins(c)

MovingPropose(c, b, next, counted, change) ==
    /\ group = Exactly(counted)
    /\ began[c].epoch = view[c].epoch
    /\ Counts(c, counted, ReadSize, b, None)
    /\ Propose(c, b, next, counted, change)

MovingAcknowledge(c, b, counted) ==
    /\ group = Exactly(counted)
    /\ began[c].epoch = view[c].epoch
    /\ Counts(c, counted, WriteSize, b, b)
    /\ Acknowledge(c, b, counted)

MovingRead(c, q, counted, b) ==
    /\ group = OfSource(view[c])
    /\ Counts(c, counted, BothSize, None, b)
    /\ Read(q, counted, b)

-----------------------------------------------------------------------------
(* The steps that do not depend on an epoch. *)

MovingPromise(r, b) == Promise(r, b) /\ UNCHANGED epochVars
MovingAccept(r, b) == Accept(r, b) /\ UNCHANGED epochVars
MovingAdopt(r, b) == Adopt(r, b) /\ UNCHANGED epochVars
MovingReport(r, q) == Report(r, q) /\ UNCHANGED epochVars
MovingRestart(n) == Restart(n) /\ UNCHANGED epochVars
MovingFloor(r, b, generation) == Floor(r, b, generation) /\ UNCHANGED epochVars
MovingFenceDisk(c, n) == FenceDisk(c, n) /\ UNCHANGED epochVars

(* Every node must recover, because it may hold the slot in an epoch that it has yet to enter. *)
MovingLose(n) == n \in group.replicas /\ Lose(n) /\ UNCHANGED epochVars

-----------------------------------------------------------------------------
(* Healing.  A step is checked by the epoch in which its work began. *)

MovingCollect(r, q, b, counted) ==
    /\ counted \in stable
    /\ promised[r] <= forgotten
    /\ Collect(r, q, b, counted)
    /\ UNCHANGED epochVars

(* A receiver that is the whole target recovers from the source, which has been part of every *)
(* quorum.  That it made sure that the move had not finished is not checked here.             *)
HasEnough(n, v, counted) ==
    LET isSole == v.target.replicas = {n} /\ n \notin v.source.replicas
        asked == IF isSole THEN [v EXCEPT !.target = v.source] ELSE v
    IN  IsQuorum(asked, counted \cap NodesOf(asked), OthersSize)

MovingRejoin(n, b, counted) ==
    /\ group = Recovering(n, began[n], counted)
    /\ HasEnough(n, began[n], counted)
    /\ Rejoin(n, b, counted)
    /\ UNCHANGED epochVars

MovingGather(n, q) ==
    /\ Gather(n, q)
    /\ gathered' = [gathered EXCEPT ![n] = view[n]]
    /\ UNCHANGED <<viewVars, moveVars, fixedVars, began, required, answered>>

(* Even a node without the slot gathers first.  Otherwise, `gathered` would be an older epoch. *)
MovingBack(n, q, counted) ==
    /\ q \in DOMAIN reads
    /\ group = Recovering(n, gathered[n], counted)
    /\ n \in group.replicas => HasEnough(n, gathered[n], counted)
    /\ Back(n, q, counted)
    /\ UNCHANGED epochVars

-----------------------------------------------------------------------------
(* A move. *)

(* A slot gets other replicas only by a move.  A node may skip epochs, but its driver does not. *)
Follows(v, next) == next.epoch = v.epoch + 1 => next.source \in {v.source, v.target}

Enter(n, v) ==
    /\ Follows(view[n], v)
    /\ view' = [view EXCEPT ![n] = v]
    /\ moves' = IF v.move = 0 THEN moves ELSE moves @@ (v.move :> v)
    /\ stable' = IF v.move = 0 THEN stable \cup {v.source.replicas} ELSE stable
    /\ out' = IF v.move = 0 THEN (out \ {n}) \cup ({n} \ v.source.replicas) ELSE out
    /\ UNCHANGED <<vars, fixedVars, began, gathered, copied, received, required, answered>>

SetRow(n, promise, b) ==
    /\ promised' = [promised EXCEPT ![n] = promise]
    /\ accepted' = [accepted EXCEPT ![n] = b]
    /\ head' = [head EXCEPT ![n] = HeadAt(b)]
    /\ UNCHANGED <<group, used, proposed, reply, reads, disk>>

(* Copy of Membership: a quorum of the source has reported b to the read q.  A trace does not   *)
(* show whether a promise is in a row or in a floor, so of the guard on the receiver's own row, *)
(* this checks only what it has accepted.                                                       *)
Copy(n, move, q, counted, b, promise) ==
    /\ MayVote(n)
    /\ move \in DOMAIN moves
    /\ n \in moves[move].target.replicas
    /\ counted \subseteq moves[move].source.replicas
    /\ Cardinality(counted) >= BothSize(moves[move].source)
    /\ \A r \in counted : view[r].epoch >= move
    /\ b \in DOMAIN proposed
    /\ \A r \in counted : b \in { report.accepted : report \in ReportsBy(r, q) }
    /\ accepted[n] <= b
    /\ promise >= Max(b, promised[n])
    /\ IsCovered(required, move, promise)
    /\ SetRow(n, promise, b)
    /\ copied' = [copied EXCEPT ![n] = move]
    /\ UNCHANGED <<viewVars, fixedVars, began, gathered, out, received, required, answered>>

(* A receiver that has lost its disk has no ballots to show.  It recovers before it votes. *)
Receipts(n, move) ==
    IF disk[n].behind THEN {} ELSE {[move |-> move, promised |-> promised[n], accepted |-> accepted[n]]}

(* The receiver has copied the head, or holds one above all proposals of earlier epochs. *)
Receive(n, move) ==
    /\ copied[n] # move => IsCovered(required, move, accepted[n])
    /\ IsHandedOver(Receipts(n, move), required, answered)
    /\ received' = received \cup Receipts(n, move)
    /\ out' = out \ {n}
    /\ UNCHANGED <<vars, viewVars, fixedVars, began, gathered, copied, required, answered>>

Drop(n) ==
    /\ n \in out
    /\ SetRow(n, None, None)
    /\ UNCHANGED epochVars

-----------------------------------------------------------------------------
MovingInit ==
    \E replicas, preferred, writeQuorum, first, b : MovingInitFor(replicas, preferred, writeQuorum, first, b)

MovingNext ==
    \/ \E g : Regroup(g)
    \/ \E n, b : MovingPrepare(n, b) \/ MovingPromise(n, b) \/ MovingAccept(n, b) \/ MovingAdopt(n, b)
    \/ \E c, b, next, change : MovingClaim(c, b, next, change)
    \/ \E c, b, next, counted, change : MovingPropose(c, b, next, counted, change)
    \/ \E n, b, counted : MovingAcknowledge(n, b, counted) \/ MovingRejoin(n, b, counted)
    \/ \E n, q, counted : MovingReport(n, q) \/ MovingGather(n, q) \/ MovingBack(n, q, counted)
    \/ \E n, q, counted, b : MovingRead(n, q, counted, b) \/ MovingCollect(n, q, b, counted)
    \/ \E r, b, generation : MovingFloor(r, b, generation)
    \/ \E n, c : MovingRestart(n) \/ MovingLose(n) \/ MovingFenceDisk(c, n)
    \/ \E n, v, move : Enter(n, v) \/ Receive(n, move) \/ Drop(n)
    \/ \E n, move, q, counted, b, promise : Copy(n, move, q, counted, b, promise)

MovingSpec == MovingInit /\ [][MovingNext]_movingVars
=============================================================================
