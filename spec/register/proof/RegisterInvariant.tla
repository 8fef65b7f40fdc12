-------------------------- MODULE RegisterInvariant -------------------------
(***************************************************************************)
(* Why the register is safe: an inductive invariant of Healing, and so of  *)
(* Register.  It has five layers, and each relies only on those before it. *)
(* docs/internals/proof.md gives the argument in plain words.              *)
(*                                                                         *)
(* This module has no proofs, so TLC can read it, too (InvariantMC).       *)
(***************************************************************************)
EXTENDS RegisterHistory

WriteQuorums == { W \in SUBSET group.replicas : Cardinality(W) >= group.writeQuorum }
ReadQuorums == { R \in SUBSET group.replicas : Cardinality(R) >= ReadQuorum }

(* The ballots that can be proposed.  The lowest is the claim, whose number is the preferred *)
(* node's.                                                                                   *)
IsBallot(b) == b \in Nat /\ (b = group.preferred \/ b >= BallotBase)

(* The proof looks only at the generation of a head, so that it also covers those of TracedHeads. *)
IsHead(h) == "generation" \in DOMAIN h /\ h.generation \in Nat
Lineages == Seq(Change \cup {Gap})

StateOf(r) == [promised |-> promised[r], accepted |-> accepted[r], head |-> head[r]]
AllReports == UNION { UNION { ReportsBy(r, q) : r \in Node } : q \in DOMAIN reads }
Behind(n) == disk[n].behind
IsUnfenced(n) == Behind(n) /\ ~FencedByAll(n)

(* The ballots for which a coordinator holds a stale reply: one with a head from below ballot v. *)
Replies == UNION { { reply[c][r] : r \in Node } : c \in Node }
StaleBallots(v) == { m.promised : m \in { m \in Replies : None < m.accepted /\ m.accepted < v } }

-----------------------------------------------------------------------------
(* Layer 1: the protocol's own variables. *)

(* The replicas are nodes, and there are enough of them for a write quorum. *)
GroupOK ==
    /\ group.replicas \subseteq Node
    /\ group.preferred \in group.replicas
    /\ group.writeQuorum \in 1..Cardinality(group.replicas)

(* Each node has its numbers, a head and a disk. *)
NodesOK ==
    /\ promised \in [Node -> Nat] /\ accepted \in [Node -> Nat] /\ used \in [Node -> Nat]
    /\ DOMAIN head = Node
    /\ disk \in [Node -> [generation : Nat, behind : BOOLEAN, fencedBy : SUBSET Node, epoch : Nat,
                          gatherings : SUBSET Nat]]
    /\ \A n \in Node : disk[n].generation >= 1 /\ n \notin disk[n].fencedBy

(* Each proposal has a ballot and a head. *)
ProposalsOK == \A b \in Proposals : IsBallot(b) /\ proposed[b].next \in Nat /\ IsHead(proposed[b].head)

(* Only Claim proposes in round 0, and it cannot be taken a second time. *)
ClaimedOnce ==
    /\ \A c \in Node : used[c] = None \/ used[c] >= BallotBase \/ used[c] \in Proposals
    /\ \A c \in Node : c \in Proposals => promised[c] # None \/ disk[c].generation > 1

(* An acceptor holds the head that was proposed at its accepted ballot, or else a vacant head. *)
IsHeadOf(b, h) ==
    IsHead(h) /\ IF b = None THEN h = Vacant(h.generation) ELSE b \in Proposals /\ h = proposed[b].head

AcceptorsOK == \A r \in Node : accepted[r] <= promised[r] /\ IsHeadOf(accepted[r], head[r])

(* A node that is behind is an empty replica, and uses no ballot until all others have fenced it. *)
BehindIsEmpty ==
    \A n \in Node : Behind(n) =>
        /\ n \in group.replicas /\ disk[n].generation > 1 /\ promised[n] = None
        /\ FencedByAll(n) \/ used[n] = None

(* Each coordinator has one reply of each node. *)
RepliesExist == DOMAIN reply = Node /\ \A c \in Node : DOMAIN reply[c] = Node

(* A reply is a state of an acceptor, which keeps that promise unless it is behind. *)
IsReplyOf(r, m) ==
    /\ m.promised \in Nat /\ m.accepted \in Nat /\ m.accepted <= m.promised
    /\ IsHeadOf(m.accepted, m.head)
    /\ r \notin group.replicas => m = NoReply
    /\ ~Behind(r) => m.promised <= promised[r]

RepliesOK == \A c, r \in Node : IsReplyOf(r, reply[c][r])

(* A node that has fenced a disk has no reply of it.  The disk's node gets none until all have. *)
FencesHold ==
    \A c, n \in Node :
        /\ Behind(n) /\ (c = n \/ c \in disk[n].fencedBy) => reply[c][n] = NoReply
        /\ IsUnfenced(n) => reply[n][c] = NoReply

(* Only replicas report to reads. *)
ReadsOK == \A q \in DOMAIN reads : \A r \in DOMAIN reads[q] : r \in group.replicas /\ reads[q][r] # {}

(* There are finitely many reports, and none is of a future epoch. *)
ReportsOK ==
    /\ IsFiniteSet(AllReports)
    /\ \A r \in Node, q \in DOMAIN reads : \A m \in ReportsBy(r, q) :
           /\ m.accepted \in Nat /\ m.promised \in Nat /\ m.generation \in Nat /\ m.passed \in Nat
           /\ m.epoch \in Nat /\ m.epoch <= disk[r].epoch

(* A node gathers with reads that have begun. *)
GatheringsOK == \A n \in Node : disk[n].gatherings \subseteq DOMAIN reads

Durable == NodesOK /\ ProposalsOK /\ ClaimedOnce /\ AcceptorsOK /\ BehindIsEmpty
Structure == GroupOK /\ Durable /\ RepliesExist /\ RepliesOK /\ FencesHold /\ ReadsOK /\ ReportsOK /\ GatheringsOK

-----------------------------------------------------------------------------
(* Layer 2: the history says what happened. *)

(* Replica r has voted for ballot b, or its vote is no longer needed. *)
HasVoted(r, b) == b = None \/ b \in votes[r] \/ b \in ChosenBallots

(* Votes are for proposals.  What a replica holds, and what it has said that it holds, is a vote. *)
VotesAreRecordedOf(r) ==
    /\ votes[r] \subseteq Proposals
    /\ HasVoted(r, accepted[r])
    /\ \A c \in Node : HasVoted(r, reply[c][r].accepted)
    /\ \A q \in DOMAIN reads : \A m \in ReportsBy(r, q) : m.epoch = disk[r].epoch => HasVoted(r, m.accepted)

VotesAreRecorded == \A r \in group.replicas : VotesAreRecordedOf(r)

(* What was chosen when a read began still is. *)
ReadsAreRecorded ==
    DOMAIN chosenBefore = DOMAIN reads /\ \A q \in DOMAIN reads : chosenBefore[q] \subseteq ChosenBallots

(* A node gathers after all have fenced it, and the votes that it keeps were chosen by then. *)
GathersAreRecorded ==
    \A n \in group.replicas : \A q \in disk[n].gatherings :
        Behind(n) => FencedByAll(n) /\ votes[n] \subseteq chosenBefore[q]

(* Each proposal has a lineage. *)
LineagesAreRecorded == DOMAIN lineage = Proposals /\ \A b \in Proposals : lineage[b] \in Lineages

(* Finitely many heads were forgotten, and none of them had a version. *)
OnlyTombstonesAreCollected ==
    /\ IsFiniteSet(collected)
    /\ \A line \in collected : \E b \in Proposals : line = lineage[b] /\ proposed[b].head.versions = <<>>

Bookkeeping ==
    /\ VotesAreRecorded /\ ReadsAreRecorded /\ GathersAreRecorded
    /\ LineagesAreRecorded /\ GenerationChain /\ OnlyTombstonesAreCollected

-----------------------------------------------------------------------------
(* Layer 3: a promise that was counted outlives the disk that it was on. *)

(* Replica n has promised at least b.  Or it is behind, and so has each member of R in everything *)
(* that n could recover from.                                                                     *)
Upholds(n, R, b) ==
    IF ~Behind(n) THEN promised[n] >= b
    ELSE \A s \in R :
             /\ reply[n][s] = NoReply \/ reply[n][s].promised >= b
             /\ \A q \in disk[n].gatherings : \A m \in ReportsBy(s, q) : m.accepted = None => m.promised >= b

(* Replica r is bound to ballot b if it upholds b together with a read quorum.  It then never *)
(* votes below b again, on any disk: whoever recovers hears from a member of that quorum.     *)
(* Everybody is bound to the claim, because nothing is below that.                            *)
IsBound(r, b) == b = group.preferred \/ \E R \in ReadQuorums : \A n \in R \cup {r} : Upholds(n, R, b)

(* Some replica is bound to each proposal, and so is each replica that has voted for it. *)
ProposalsBind == \A b \in Proposals : \E r \in group.replicas : IsBound(r, b)
VotesBind == \A r \in group.replicas : \A b \in votes[r] : IsBound(r, b)

Bonds == ProposalsBind /\ VotesBind

-----------------------------------------------------------------------------
(* Layer 4: nothing that may be chosen is overlooked. *)

(* Ballot v is dead if it can never be chosen: each write quorum has a member that has not voted *)
(* for v, and is bound to a higher ballot.                                                       *)
IsDead(v) ==
    \A W \in WriteQuorums : \E r \in W : v \notin votes[r] /\ IsBound(r, Max(v + 1, BallotBase))

(* What was accepted at this ballot, if anything, is not older than any live ballot up to b. *)
IsRecent(ballot, b) == ballot # None => \A v \in 1..b : IsBallot(v) /\ ballot < v => IsDead(v)

(* Replica r will never hold a head that is older than a live ballot up to b. *)
HasPassed(r, b) == IsBound(r, b) /\ IsRecent(accepted[r], b)

(* The head of ballot v led to a tombstone of at most this generation, which was collected. *)
IsErased(v, generation) == \E line \in collected : IsPrefix(lineage[v], line) /\ Len(line) <= generation

(* No coordinator will ever find a head from below v at a ballot above `limit`. *)
IsPurged(v, limit) ==
    /\ \A r \in group.replicas : HasPassed(r, v)
    /\ \A b \in StaleBallots(v) : b <= limit

(* An acceptor's state accounts for ballot v, unless v is dead: it has accepted v or a later *)
(* ballot, or it holds nothing because the head of v was deleted and forgotten.              *)
Covers(ballot, generation, limit, v) ==
    IsDead(v) \/ v <= ballot \/ (ballot = None /\ IsErased(v, generation) /\ IsPurged(v, limit))

(* A replica that is not behind accounts for all its votes, including those of its lost disks. *)
AcceptorsCover ==
    \A r \in group.replicas : \A v \in votes[r] :
        ~Behind(r) => Covers(accepted[r], head[r].generation, promised[r], v)

(* A reply accounts for all votes of its sender below the ballot that it promises. *)
RepliesCover ==
    \A c \in Node, r \in group.replicas : \A v \in votes[r] :
        v < reply[c][r].promised =>
            Covers(reply[c][r].accepted, reply[c][r].head.generation, reply[c][r].promised - 1, v)

(* A report accounts for the votes of its sender that were chosen when the read began. *)
ReportsCover ==
    \A r \in group.replicas, q \in DOMAIN reads : \A m \in ReportsBy(r, q), v \in votes[r] :
        v \in chosenBefore[q] => Covers(m.accepted, m.generation, m.promised, v)

(* A replica has passed the ballot b that it reports.  If the report m shows a promise, the *)
(* replica has given no stale reply for any higher ballot.                                  *)
HasReported(r, m, b) ==
    /\ b \in Proposals /\ HasPassed(r, b)
    /\ m.accepted = None \/ proposed[b].head.versions = <<>> =>
           \A c \in Node : reply[c][r].promised > m.promised => IsRecent(reply[c][r].accepted, b)

ReportedBallot(m) == IF m.accepted = None THEN m.passed ELSE m.accepted

ReportersHavePassed ==
    \A r \in group.replicas, q \in DOMAIN reads : \A m \in ReportsBy(r, q) :
        ReportedBallot(m) # None => HasReported(r, m, ReportedBallot(m))

(* Each ballot up to a proposal is dead, or is in the past of that proposal. *)
Precedes(v, line) == IsDead(v) \/ (v \in Proposals /\ IsPast(lineage[v], line))
NothingIsSkipped == \A b \in Proposals : \A v \in 1..b : IsBallot(v) => Precedes(v, lineage[b])

Coverage == AcceptorsCover /\ RepliesCover /\ ReportsCover /\ ReportersHavePassed /\ NothingIsSkipped

-----------------------------------------------------------------------------
(* Layer 5: what clients have seen. *)

IsReached(generation, ballots) ==
    generation \in Nat /\ (generation = 0 \/ \E b \in ballots : generation <= Len(lineage[b]))

(* Clients have seen only generations that are chosen, now and when each read began. *)
ObservedIsChosen ==
    /\ IsReached(observed, ChosenBallots)
    /\ DOMAIN readStart = DOMAIN reads
    /\ \A q \in DOMAIN reads : IsReached(readStart[q], chosenBefore[q])

(* A proposal is dead if it is older than what clients had seen when it was made. *)
ProposalsAreFresh ==
    DOMAIN start = Proposals /\ \A b \in Proposals : IsDead(b) \/ Len(lineage[b]) >= start[b]

(* Each response names a chosen proposal, or is that of a read which found nothing. *)
ResponsesAreChosen ==
    /\ \A response \in responses : response.ballot \in ChosenBallots
    /\ \A q \in DOMAIN readResponses :
           q \in DOMAIN reads /\ readResponses[q].ballot \in ChosenBallots \cup {None}

Clients == ObservedIsChosen /\ ProposalsAreFresh /\ ResponsesAreChosen /\ ResponsesAreFresh /\ ReadsAreFresh

Invariant == Structure /\ Bookkeeping /\ Bonds /\ Coverage /\ Clients

-----------------------------------------------------------------------------
(* While fewer replicas than a write quorum are behind, each acknowledged write is in the past of *)
(* a head on the disk of a voting replica, or was deleted and then forgotten there.               *)
AcknowledgedSurvives ==
    Cardinality({ r \in group.replicas : Behind(r) }) < group.writeQuorum =>
        \A response \in responses : \E r \in group.replicas :
            /\ ~Behind(r)
            /\ IF accepted[r] = None THEN IsErased(response.ballot, head[r].generation)
               ELSE IsPast(lineage[response.ballot], lineage[accepted[r]])

(* The promises that are proved.  All but the last are defined in RegisterPromises. *)
ProvedPromises ==
    /\ PromiseKept /\ OneHeadABallot /\ Agreement /\ GenerationChain
    /\ AcknowledgedIsChosen /\ ResponsesAreFresh /\ ReadsAreChosen /\ ReadsAreFresh
    /\ AcknowledgedSurvives

(* All that the proof needs from Apply, and from Extended, which writes the lineage: a change *)
(* either adds one generation and one entry of the lineage, or adds neither.                  *)
CountsGenerations(change, line, h, newLine, newHead) ==
    /\ IsHead(newHead)
    /\ \/ newHead.generation = h.generation /\ newLine = line
       \/ newHead.generation = h.generation + 1 /\ newLine = Append(line, change)
=============================================================================
