-------------------------- MODULE BookkeepingProof --------------------------
(***************************************************************************)
(* Layer 2 of RegisterInvariant is inductive: the history variables say    *)
(* what happened.  Above all, a ballot that is chosen stays chosen.        *)
(***************************************************************************)
EXTENDS StructureProof

USE DEF None, Typed

(* What the lemmas from here on assume about a step. *)
IsStep == Structure /\ Structure' /\ Bookkeeping /\ Effects /\ Record

LEMMA Afterwards == Structure' => Typed' /\ ChosenByQuorums'
<1>1. Structure => Typed /\ ChosenByQuorums BY Types, Choosing
<1> HIDE DEF Typed
<1> QED BY <1>1, PTL

LEMMA StepTypes == ASSUME IsStep PROVE Typed /\ Typed' /\ group' = group /\ Proposals \subseteq Proposals'
BY Types, Afterwards DEF IsStep, Effects, ProposalsGrow

LEMMA SameQuorums ==
    ASSUME IsStep
    PROVE  /\ WriteQuorums' = WriteQuorums /\ ReadQuorums' = ReadQuorums
           /\ \A Q \in WriteQuorums \cup ReadQuorums : Q \subseteq group.replicas
           /\ \A b : IsBallot(b)' <=> IsBallot(b)
BY DEF IsStep, Effects, ProposalsGrow, WriteQuorums, ReadQuorums, ReadQuorum, Overlapping, IsBallot

LEMMA Filling ==
    \A f, domain, value :
        /\ DOMAIN Filled(f, domain, value) = domain
        /\ \A key \in domain : Filled(f, domain, value)[key] = IF key \in DOMAIN f THEN f[key] ELSE value
BY DEF Filled

-----------------------------------------------------------------------------
(* Votes. *)

LEMMA ChosenStays ==
    ASSUME IsStep, NEW v \in ChosenBallots
    PROVE  v \in ChosenBallots' /\ \A r \in group.replicas : v \in votes'[r] <=> v \in votes[r]
<1>1. \A r \in group.replicas : v \in votes'[r] <=> v \in votes[r] BY StepTypes DEF IsStep, Record, RecordVotes
<1>2. ChosenByQuorums /\ ChosenByQuorums' BY Choosing, Afterwards DEF IsStep, Structure
<1>3. PICK W \in WriteQuorums : \A r \in W : v \in votes[r] BY <1>2 DEF ChosenByQuorums, ChosenBallots
<1>4. W \in WriteQuorums' /\ \A r \in W : v \in votes'[r] BY <1>1, <1>3, SameQuorums
<1> QED BY <1>1, <1>2, <1>4, StepTypes DEF ChosenByQuorums, ChosenBallots

LEMMA HeldByAQuorum ==
    ASSUME IsStep, NEW c \in Node, NEW b, b # None, NEW W \in WriteQuorums, \A s \in W : reply[c][s].accepted = b
    PROVE  b \in ChosenBallots
<1>1. \A s \in W : HasVoted(s, b) /\ votes[s] \subseteq Proposals
  BY SameQuorums DEF IsStep, Bookkeeping, VotesAreRecorded, VotesAreRecordedOf
<1>2. W # {} BY FS_EmptySet DEF WriteQuorums, IsStep, Structure, GroupOK
<1> QED BY <1>1, <1>2, Choosing DEF HasVoted, ChosenBallots, ChosenByQuorums, IsStep, Structure

LEMMA Rejoining == ASSUME IsStep, NEW r \in Node, Rejoins(r) PROVE \E Q : TakesOver(r, Q, used[r])
BY RejoinTakesOver DEF IsStep, Rejoins

LEMMA Returning ==
    ASSUME IsStep, NEW n \in Node, Returns(n), ~Rejoins(n)
    PROVE  /\ accepted'[n] = None
           /\ \E q \in disk[n].gatherings, Q \in SUBSET group.replicas :
                  /\ AreEnough(n, Q)
                  /\ \A s \in Q : \E m \in ReportsBy(s, q) :
                         m.accepted = None /\ m.promised <= promised'[n] /\ m.generation <= head'[n].generation
<1>1. PICK q, counted : Back(n, q, counted) BY DEF IsStep, Effects, DisksMove, GoesBack
<1>2. PICK Q \in SUBSET group.replicas, b \in Nat, g \in Nat : TakesFloor(n, q, Q, b, g)
  BY <1>1, BackTakesFloor DEF IsStep
<1>3. promised'[n] = b /\ head'[n].generation = g
  BY <1>2, VacantHeads DEF TakesFloor, IsStep, Structure, Durable, NodesOK
<1>4. accepted'[n] = 0 /\ q \in disk[n].gatherings BY <1>1, StepTypes DEF Back, Returns
<1> QED BY <1>2, <1>3, <1>4 DEF TakesFloor

LEMMA Emptying == ASSUME IsStep, NEW r \in Node, Forgets(r) PROVE accepted[r] # None /\ accepted'[r] = None
BY DEF IsStep, Forgets, Collect, Structure, Durable, NodesOK

(* A new vote respects the replica's promise, or is the ballot at which the replica returns. *)
LEMMA NewVote ==
    ASSUME IsStep, NEW r \in group.replicas, NEW v \in votes'[r], v \notin votes[r]
    PROVE  /\ v = accepted'[r] /\ v \in Proposals' /\ ~Behind(r)'
           /\ IF Behind(r) THEN v = promised'[r] ELSE v >= promised[r]
<1>1. r \in Node /\ v = accepted'[r] /\ ~HasVoted(r, v) /\ v # 0 BY StepTypes DEF IsStep, Record, RecordVotes, HasVoted
<1>2. CASE Rejoins(r)
  <2>1. PICK Q : TakesOver(r, Q, used[r]) BY <1>1, <1>2, Rejoining
  <2>2. v = promised'[r] /\ v > promised[r] BY <1>1, <2>1, HeldByAQuorum DEF TakesOver, HasVoted
  <2> QED BY <1>1, <2>2, StepTypes
<1>3. CASE Accepts(r) BY <1>1, <1>3, StepTypes DEF Accepts
<1>4. ~Stays(r) /\ ~Forgets(r) BY <1>1, Emptying DEF Stays, IsStep, Bookkeeping, VotesAreRecorded, VotesAreRecordedOf
<1>5. Returns(r) => Rejoins(r) BY <1>1, Returning
<1>6. promised'[r] # 0 BY <1>1, StepTypes
<1> QED BY <1>1, <1>2, <1>3, <1>4, <1>5, <1>6 DEF IsStep, Effects, AcceptorsMove

LEMMA VotesStayRecorded == ASSUME IsStep PROVE VotesAreRecorded'
<1> USE DEF IsStep
<1>1. group' = group /\ group.replicas \subseteq Node /\ VotesAreRecorded BY StepTypes DEF Bookkeeping
<1> SUFFICES ASSUME NEW r \in group.replicas PROVE VotesAreRecordedOf(r)' BY <1>1 DEF VotesAreRecorded
<1>2. VotesAreRecordedOf(r) /\ r \in Node BY <1>1 DEF VotesAreRecorded
<1>3. votes'[r] \subseteq Proposals' BY <1>2, NewVote, StepTypes DEF VotesAreRecordedOf
<1>4. CASE BeginsToGather(r)
  <2>1. Behind(r) /\ Behind(r)' /\ FencedByAll(r) /\ disk'[r].epoch > disk[r].epoch /\ disk[r].epoch \in Nat
    BY <1>2, <1>4 DEF Effects, DisksMove, KeepsDisk, BeginsToGather, Structure, Durable, NodesOK
  <2>2. \A c \in Node : reply'[c][r] = NoReply BY <1>2, <2>1, FencedIsSilent DEF Effects, RepliesMove, MayAnswer
  <2>3. \A q \in DOMAIN reads' : \A m \in ReportsBy(r, q)' : m.epoch # disk'[r].epoch
    BY <1>2, <2>1 DEF Effects, ReadsMove, MayReport, Structure, ReportsOK
  <2> QED BY <1>3, <2>1, <2>2, <2>3, StepTypes, EmptyReply DEF VotesAreRecordedOf, HasVoted
<1>5. CASE ~BeginsToGather(r)
  <2>1. \A b : HasVoted(r, b) \/ b = accepted'[r] \/ b = 0 => HasVoted(r, b)'
    BY <1>2, <1>5, ChosenStays DEF HasVoted, Record, RecordVotes
  <2> QED BY <1>2, <1>3, <1>5, <2>1, EmptyReply
          DEF VotesAreRecordedOf, BeginsToGather, Effects, RepliesMove, ReadsMove, StateOf, ReportOf
<1> QED BY <1>4, <1>5

-----------------------------------------------------------------------------
(* Reads. *)

LEMMA ReadsBegin ==
    ASSUME IsStep
    PROVE  /\ DOMAIN reads \subseteq DOMAIN reads'
           /\ \A q \in DOMAIN reads' :
                  /\ chosenBefore'[q] = IF q \in DOMAIN reads THEN chosenBefore[q] ELSE ChosenBallots
                  /\ chosenBefore'[q] \subseteq ChosenBallots
BY Filling DEF IsStep, Record, RecordStarts, Bookkeeping, ReadsAreRecorded, Effects, ReadsMove

LEMMA GathersStayRecorded == ASSUME IsStep PROVE GathersAreRecorded'
<1> USE DEF IsStep
<1> SUFFICES ASSUME NEW n \in group.replicas, n \in Node, NEW q \in disk'[n].gatherings
             PROVE  Behind(n)' => FencedByAll(n)' /\ votes'[n] \subseteq chosenBefore'[q]
  BY StepTypes DEF GathersAreRecorded
<1>1. ~Loses(n) /\ (q \in disk[n].gatherings \/ (BeginsToGather(n) /\ q \in DOMAIN reads' /\ q \notin DOMAIN reads))
  BY DEF Effects, DisksMove
<1>2. Behind(n)' => votes'[n] \subseteq votes[n] BY NewVote
<1>3. BeginsToGather(n) => votes'[n] \subseteq ChosenBallots BY DEF Record, RecordVotes
<1> QED BY <1>1, <1>2, <1>3, ReadsBegin DEF Effects, DisksMove, Structure, GatheringsOK, Bookkeeping, GathersAreRecorded

-----------------------------------------------------------------------------
(* Lineages. *)

LEMMA LineageTypes ==
    ASSUME Bookkeeping
    PROVE  /\ collected \subseteq Lineages
           /\ \A b \in Proposals : lineage[b] \in Lineages /\ proposed[b].head.generation = Len(lineage[b])
BY DEF Bookkeeping, LineagesAreRecorded, OnlyTombstonesAreCollected, GenerationChain, Proposals

(* The lineage that a coordinator finds belongs to the head that it finds. *)
LEMMA FoundLine ==
    ASSUME IsStep, NEW c \in Node, NEW Q, NEW b, HasPromises(c, Q, b)
    PROVE  /\ FoundLineage(c, Q) \in Lineages
           /\ IsHead(Found(c, Q)) /\ Found(c, Q).generation = Len(FoundLineage(c, Q))
           /\ IF FoundBallot(c, Q) = None THEN GapOf(FoundLineage(c, Q)) = Found(c, Q).generation
              ELSE FoundBallot(c, Q) \in Proposals /\ FoundLineage(c, Q) = lineage[FoundBallot(c, Q)]
<1>1. IsHeadOf(FoundBallot(c, Q), Found(c, Q)) BY Finding DEF IsStep
<1>2. FoundLineage(c, Q) = IF FoundBallot(c, Q) = 0 THEN Gaps(Found(c, Q).generation) ELSE lineage[FoundBallot(c, Q)]
  BY DEF FoundLineage, Gaps
<1> QED BY <1>1, <1>2, OnlyGaps, LineageTypes DEF IsHeadOf, IsHead, IsStep

(* In this step, node c relies on the promises of Q.  They are a read quorum, if need be with c. *)
Counts(c, Q, b) ==
    /\ HasPromises(c, Q, b) /\ reply' = reply
    /\ Q \in ReadQuorums \/ (Q \cup {c} \in ReadQuorums /\ ~Behind(c)' /\ promised'[c] = b)

(* A new proposal is the claim, or continues the lineage that its coordinator found. *)
Continues(b, h, line) ==
    /\ Adds(b, h) /\ AddsLineage(line) /\ line \in Lineages /\ h.generation = Len(line)
    /\ b = group.preferred \/ \E c \in Node : \E Q : Counts(c, Q, b) /\ IsPrefix(FoundLineage(c, Q), line)

LEMMA NewProposal == ASSUME IsStep, proposed' # proposed PROVE \E b, h, line : Continues(b, h, line)
<1> USE DEF IsStep
<1>1. ASSUME NEW c \in Node, NEW next \in Nat, NEW change \in Change,
             Claim(c, c, next, change), AddsLineage(Extended(<<>>, change, NoHead))
      PROVE  Continues(c, Apply(change, NoHead), Extended(<<>>, change, NoHead))
  <2>1. <<>> \in Lineages /\ IsHead(NoHead) /\ NoHead.generation = Len(<<>>) BY VacantHeads DEF Lineages
  <2> QED BY <1>1, <2>1, ClaimAdds, Extending DEF Continues
<1>2. ASSUME NEW c \in Node, NEW next \in Nat, NEW change \in Change, NEW Q,
             Propose(c, used[c], next, Q, change), AddsLineage(Extended(FoundLineage(c, Q), change, Found(c, Q)))
      PROVE  Continues(used[c], Apply(change, Found(c, Q)), Extended(FoundLineage(c, Q), change, Found(c, Q)))
  <2>1. reply' = reply BY <1>2 DEF Propose
  <2>2. Counts(c, Q, used[c]) /\ HasPromises(c, Q, used[c]) /\ Adds(used[c], Apply(change, Found(c, Q)))
    BY <1>2, <2>1, ProposeAdds DEF Counts
  <2> QED BY <1>2, <2>2, FoundLine, Extending DEF Continues
<1>3. ASSUME NEW c \in Node, NEW Q, Rejoin(c, used[c], Q), AddsLineage(FoundLineage(c, Q))
      PROVE  Continues(used[c], Found(c, Q), FoundLineage(c, Q))
  <2>1. TakesOver(c, Q, used[c]) BY <1>3, RejoinTakesOver
  <2>2. Counts(c, Q, used[c]) /\ HasPromises(c, Q, used[c]) /\ Adds(used[c], Found(c, Q))
    BY <2>1 DEF Counts, TakesOver, AreEnough
  <2> QED BY <1>3, <2>2, FoundLine, Lengths DEF Continues
<1> QED BY <1>1, <1>2, <1>3 DEF Record, RecordLineage, ProposesWith, Ballot

LEMMA LineagesGrow ==
    ASSUME IsStep
    PROVE  /\ DOMAIN lineage' = Proposals' /\ collected \subseteq collected'
           /\ \A b \in Proposals : lineage'[b] = lineage[b]
           /\ \A b \in Proposals' : b \in Proposals \/ Continues(b, proposed'[b].head, lineage'[b])
<1>1. collected \subseteq collected' /\ DOMAIN lineage = Proposals
  BY DEF IsStep, Record, RecordCollected, Bookkeeping, LineagesAreRecorded
<1>2. CASE proposed' = proposed BY <1>1, <1>2 DEF IsStep, Record, RecordLineage, Proposals
<1>3. ASSUME NEW b, NEW h, NEW line, Continues(b, h, line)
      PROVE  /\ DOMAIN lineage' = Proposals' /\ Proposals' = Proposals \cup {b}
             /\ proposed'[b].head = h /\ lineage'[b] = line /\ \A a \in Proposals : lineage'[a] = lineage[a]
  BY <1>1, <1>3, Filling DEF Continues, Adds, AddsLineage
<1> QED BY <1>1, <1>2, <1>3, NewProposal

-----------------------------------------------------------------------------
(* Forgetting. *)

LEMMA StaleMeans ==
    \A v, b : b \in StaleBallots(v) <=>
        \E c, r \in Node : reply[c][r].promised = b /\ 0 < reply[c][r].accepted /\ reply[c][r].accepted < v
BY DEF StaleBallots, Replies

LEMMA Forgetting ==
    ASSUME IsStep, NEW r \in Node, Forgets(r)
    PROVE  /\ accepted[r] \in Proposals /\ ~Behind(r) /\ proposed[accepted[r]].head.versions = <<>>
           /\ collected' = collected \cup {lineage[accepted[r]]}
           /\ head'[r].generation = Len(lineage[accepted[r]])
<1> USE DEF IsStep
<1>1. PICK q : Collect(r, q, accepted[r], group.replicas) BY DEF Forgets
<1>2. accepted[r] \in Proposals /\ head[r] = proposed[accepted[r]].head /\ head[r].generation \in Nat
  BY Emptying DEF Structure, Durable, AcceptorsOK, IsHeadOf, IsHead
<1>3. /\ \A s \in Node : Forgets(s) => s = r
      /\ head'[r] = Vacant(head[r].generation) /\ head[r].versions = <<>> /\ ~Behind(r)
  BY <1>1, Emptying DEF Collect, Structure, Durable, NodesOK, MayVote, Behind
<1>4. collected' = collected \cup {lineage[accepted[r]]} BY <1>3 DEF Record, RecordCollected
<1> QED BY <1>2, <1>3, <1>4, VacantHeads, LineageTypes

LEMMA BookkeepingIsKept == ASSUME IsStep PROVE Bookkeeping'
<1> USE DEF IsStep
<1>1. ReadsAreRecorded' BY ReadsBegin, ChosenStays, StepTypes, Filling DEF ReadsAreRecorded, Record, RecordStarts
<1>2. LineagesAreRecorded' /\ GenerationChain'
  BY LineagesGrow, LineageTypes DEF LineagesAreRecorded, GenerationChain, Proposals, Continues, Effects, ProposalsGrow
<1>3. (\E r \in Node : Forgets(r)) \/ collected' = collected
  <2> DEFINE lines == { lineage[accepted[r]] : r \in { r \in Node : Forgets(r) } }
  <2>1. collected' = collected \cup lines BY DEF Record, RecordCollected
  <2> QED BY <2>1, Zenon
<1>4. IsFiniteSet(collected') BY <1>3, Forgetting, FS_AddElement DEF Bookkeeping, OnlyTombstonesAreCollected
<1>5. \A line \in collected' : \E b \in Proposals : line = lineage[b] /\ proposed[b].head.versions = <<>>
  BY <1>3, Forgetting DEF Bookkeeping, OnlyTombstonesAreCollected
<1>6. OnlyTombstonesAreCollected' BY <1>4, <1>5, LineagesGrow DEF OnlyTombstonesAreCollected, Effects, ProposalsGrow
<1> QED BY <1>1, <1>2, <1>6, VotesStayRecorded, GathersStayRecorded DEF Bookkeeping
=============================================================================
