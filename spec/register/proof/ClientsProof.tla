---------------------------- MODULE ClientsProof ----------------------------
(***************************************************************************)
(* Layer 5 of RegisterInvariant is inductive: each response is chosen, and *)
(* is no older than what any client had seen when its operation began.     *)
(***************************************************************************)
EXTENDS CoverageProof

USE DEF None, Typed, IsSafeStep

LEMMA ChosenIsPast ==
    ASSUME Structure, Bookkeeping, Coverage, NEW v \in ChosenBallots, NEW b \in Proposals, v <= b
    PROVE  IsPast(lineage[v], lineage[b]) /\ Len(lineage[v]) <= Len(lineage[b])
<1>1. v \in Proposals /\ ~IsDead(v) /\ v \in 1..b /\ IsBallot(v) BY ChosenMeans, Types
<1> QED BY <1>1, PastIsShorter, LineageTypes DEF Coverage, NothingIsSkipped, Precedes

LEMMA GoneIsTheLongest == ASSUME Bookkeeping PROVE Gone \in Nat /\ \A line \in collected : Len(line) <= Gone
<1> DEFINE S == {0} \cup { Len(line) : line \in collected }
           f == [line \in collected |-> Len(line)]
<1>1. \A line \in collected : f[line] = Len(line) /\ f[line] \in Nat BY LineageTypes, Lengths
<1> HIDE DEF f
<1>2. collected = {} \/ \E x \in collected : \A line \in collected : f[line] <= f[x]
  BY <1>1, Maximum DEF Bookkeeping, OnlyTombstonesAreCollected
<1>3. \E n \in S : \A line \in collected : Len(line) <= n BY <1>1, <1>2, 0 \in S
<1>4. Gone \in S /\ \A line \in collected : Len(line) <= Gone BY <1>3, Zenon DEF Gone
<1> QED BY <1>1, <1>4

(* A read in one round trip has a write quorum, so its ballot is chosen.  It also has a read *)
(* quorum, so it has heard from a voter for each ballot that was chosen before it began.     *)
LEMMA Reading ==
    ASSUME IsSafeStep, ObservedIsChosen, NEW q \in DOMAIN reads, NEW Q, NEW b \in Proposals \cup {None}, Read(q, Q, b)
    PROVE  b \in ChosenBallots \cup {None} /\ ReadResponse(b).generation >= readStart[q]
<1> USE DEF IsStep
<1>1. Q \subseteq group.replicas /\ GroupOK BY DEF Read, Structure, ReadsOK
<1>2. Cardinality(Q) \in Nat /\ Cardinality(group.replicas) \in Nat BY <1>1, Sizes DEF GroupOK
<1>3. Q \in ReadQuorums /\ Q \in WriteQuorums
  BY <1>1, <1>2 DEF Read, ReadQuorums, WriteQuorums, ReadQuorum, Overlapping, Max, Min, GroupOK
<1>4. \A r \in Q : \E m \in ReportsBy(r, q) : m.accepted = b /\ m.epoch = disk[r].epoch BY DEF Read, ReportsBy, Reports
<1>5. \A r \in Q : HasVoted(r, b) BY <1>1, <1>4 DEF Bookkeeping, VotesAreRecorded, VotesAreRecordedOf
<1>6. b \in ChosenBallots \cup {0} BY <1>1, <1>3, <1>5, Choosing DEF HasVoted, ChosenBallots, ChosenByQuorums
<1> DEFINE g == ReadResponse(b).generation
<1>7. g \in Nat /\ g = IF b = 0 THEN Gone ELSE Len(lineage[b])
  BY GoneIsTheLongest, LineageTypes, Lengths DEF ReadResponse, HeadAt
<1>8. ASSUME NEW v \in chosenBefore[q] PROVE Len(lineage[v]) \in Nat /\ Len(lineage[v]) <= g
  <2>1. v \in ChosenBallots /\ IsBlocking(Q) BY <1>1, <1>3, ReadQuorumsBlock DEF Bookkeeping, ReadsAreRecorded
  <2>2. PICK s \in Q : v \in votes[s] /\ v \in Proposals /\ ~IsDead(v) BY <2>1, ChosenMeans
  <2>3. v <= b \/ (b = 0 /\ \E line \in collected : IsPrefix(lineage[v], line))
    BY <1>1, <1>4, <2>2 DEF Coverage, ReportsCover, Covers, IsErased
  <2>4. v \in Nat /\ v > 0 BY <2>2, Types
  <2> QED BY <1>7, <2>1, <2>2, <2>3, <2>4, ChosenIsPast, GoneIsTheLongest, LineageTypes, Lengths DEF IsPrefix
<1> QED BY <1>6, <1>7, <1>8 DEF ObservedIsChosen, IsReached

(* A chosen ballot below a new proposal is in its past, and one above it makes it dead. *)
LEMMA ProposalsStayFresh == ASSUME IsSafeStep, Clients PROVE ProposalsAreFresh'
<1> USE DEF IsStep
<1>1. DOMAIN start' = Proposals' /\ \A b \in Proposals' : start'[b] = IF b \in Proposals THEN start[b] ELSE observed
  BY Filling DEF Record, RecordStarts, Clients, ProposalsAreFresh
<1>2. ASSUME NEW b \in Nat, NEW h, NEW line, Continues(b, h, line), ~IsDead(b)' PROVE Len(line) >= observed
  <2>1. b \notin Proposals /\ IsBallot(b) /\ line \in Lineages /\ ~IsDead(b) BY <1>2, StillDead DEF Continues, Adds
  <2>2. ASSUME NEW v \in ChosenBallots PROVE Len(lineage[v]) \in Nat /\ Len(lineage[v]) <= Len(line)
    <3>1. v \in Proposals /\ v \in Nat /\ IsBallot(v) /\ ~IsDead(v) BY ChosenMeans, Types
    <3>2. b \notin 1..v BY <2>1, <3>1 DEF Coverage, NothingIsSkipped, Precedes
    <3>3. v < b BY <2>1, <3>1, <3>2, Types DEF IsBallot
    <3>4. Chosen(v)' BY ChosenStays DEF ChosenBallots
    <3>5. ~IsDead(v)' BY <3>4, Afterwards DEF ChosenByQuorums, IsDead
    <3>6. IsPast(lineage[v], line) BY <1>2, <3>1, <3>3, <3>5, NewProposalSkipsNothing DEF Precedes
    <3> QED BY <2>1, <3>1, <3>6, PastIsShorter, LineageTypes, Lengths
  <2> QED BY <2>1, <2>2, Lengths DEF Clients, ObservedIsChosen, IsReached
<1> QED BY <1>1, <1>2, LineagesGrow, StillDead, StepTypes DEF Clients, ProposalsAreFresh

(* The responses after a step, judged by the state before it. *)
RespondsRightly ==
    /\ IsReached(observed', ChosenBallots)
    /\ \A response \in responses' : response.ballot \in ChosenBallots /\ response.generation >= start[response.ballot]
    /\ \A q \in DOMAIN readResponses' :
           /\ q \in DOMAIN reads /\ readResponses'[q].ballot \in ChosenBallots \cup {None}
           /\ readResponses'[q].generation >= readStart[q]

LEMMA Responding == ASSUME IsSafeStep, Clients PROVE RespondsRightly
<1> USE DEF IsStep, Clients
<1>1. \A b \in ChosenBallots : IsReached(Max(observed, proposed[b].head.generation), ChosenBallots)
  BY LineageTypes, Lengths DEF ObservedIsChosen, IsReached, Max, ChosenBallots
<1>2. IsReached(observed, ChosenBallots) /\ Max(observed, NoHead.generation) = observed
  BY DEF ObservedIsChosen, IsReached, Max, NoHead
<1> USE DEF RespondsRightly, ResponsesAreChosen, ResponsesAreFresh, ReadsAreFresh
<1>3. CASE UNCHANGED <<observed, responses, readResponses>> BY <1>2, <1>3
<1>4. ASSUME NEW c \in Node, NEW b \in Proposals, NEW Q, Acknowledge(c, b, Q), RecordAcknowledgement(b)
      PROVE  RespondsRightly
  <2>1. b # 0 /\ Q \in WriteQuorums /\ \A s \in Q : reply[c][s].accepted = b
    BY <1>4, Types DEF Acknowledge, WriteQuorums
  <2>2. b \in ChosenBallots BY <2>1, HeldByAQuorum
  <2>3. proposed[b].head.generation >= start[b] BY <2>2, ChosenMeans, LineageTypes DEF ProposalsAreFresh
  <2> QED BY <1>1, <1>4, <2>2, <2>3 DEF RecordAcknowledgement
<1>5. ASSUME NEW q \in DOMAIN reads, NEW Q, NEW b \in Proposals \cup {0}, Read(q, Q, b), RecordRead(q, b)
      PROVE  RespondsRightly
  <2>1. b \in ChosenBallots \cup {0} /\ ReadResponse(b).generation >= readStart[q] BY <1>5, Reading
  <2>2. ReadResponse(b).ballot = b BY DEF ReadResponse
  <2> QED BY <1>1, <1>2, <1>5, <2>1, <2>2, Overwriting DEF RecordRead, HeadAt
<1> HIDE DEF RespondsRightly
<1> QED BY <1>3, <1>4, <1>5 DEF Record, RecordResponses

LEMMA ClientsAreKept == ASSUME IsSafeStep, Clients PROVE Clients'
<1> USE DEF IsStep, Clients
<1>1. \A b \in ChosenBallots : b \in Proposals /\ b \in Proposals' BY StepTypes DEF ChosenBallots
<1>2. \A b \in ChosenBallots : b \in ChosenBallots' /\ lineage'[b] = lineage[b] /\ start'[b] = start[b]
  BY <1>1, ChosenStays, LineagesGrow, Filling DEF Record, RecordStarts, ProposalsAreFresh
<1>3. /\ DOMAIN readStart' = DOMAIN reads'
      /\ \A q \in DOMAIN reads' : readStart'[q] = IF q \in DOMAIN reads THEN readStart[q] ELSE observed
  BY Filling DEF Record, RecordStarts, ObservedIsChosen
<1>4. \A g, S : IsReached(g, S) /\ S \subseteq ChosenBallots => IsReached(g, S)' /\ IsReached(g, ChosenBallots)'
  BY <1>2 DEF IsReached
<1>5. ObservedIsChosen' BY <1>3, <1>4, Responding, ReadsBegin DEF ObservedIsChosen, RespondsRightly
<1> QED BY <1>2, <1>3, <1>5, Responding, ReadsBegin, ProposalsStayFresh
        DEF RespondsRightly, ResponsesAreChosen, ResponsesAreFresh, ReadsAreFresh
=============================================================================
