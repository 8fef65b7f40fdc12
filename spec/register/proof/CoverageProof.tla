---------------------------- MODULE CoverageProof ---------------------------
(***************************************************************************)
(* Layer 4 of RegisterInvariant is inductive.  The lemma                   *)
(* NothingIsOverlooked is the classic argument of Paxos.  The others show  *)
(* that collecting a tombstone and recovering a disk leave the facts that  *)
(* this argument needs.                                                    *)
(***************************************************************************)
EXTENDS BondsProof

USE DEF None, Typed

IsSafeStep == IsStep /\ Bonds /\ Coverage

USE DEF IsSafeStep

LEMMA VoteTypes ==
    ASSUME IsSafeStep, NEW r \in group.replicas, NEW v \in votes[r]
    PROVE  v \in Proposals /\ v \in Nat /\ v > 0 /\ IsBallot(v) /\ IsBound(r, v)
BY StepTypes DEF IsStep, Bookkeeping, VotesAreRecorded, VotesAreRecordedOf, Bonds, VotesBind

LEMMA CoversMore ==
    ASSUME IsStep, NEW a, NEW v, NEW g \in Nat, NEW h \in Nat, NEW k \in Int, NEW l \in Int,
           Covers(a, g, k, v), g <= h, k <= l
    PROVE  Covers(a, h, l, v)
<1>1. IsErased(v, g) => IsErased(v, h) BY LineageTypes, Lengths DEF IsErased, IsStep
<1>2. IsPurged(v, k) => IsPurged(v, l) BY StaleMeans, ReplyTypes DEF IsPurged, IsStep
<1> QED BY <1>1, <1>2 DEF Covers

(* If none of the counted replicas has voted for a lower ballot, that ballot dies.  Otherwise the *)
(* voter's reply accounts for it, and so does the newest reply.                                   *)
LEMMA NothingIsOverlooked ==
    ASSUME IsSafeStep, NEW c \in Node, NEW Q, NEW b, Counts(c, Q, b), NEW v \in Nat, v < b
    PROVE  IsDead(v)' \/ (v \in Proposals /\ Covers(FoundBallot(c, Q), Found(c, Q).generation, b - 1, v))
<1>1. /\ IsBlocking(Q) /\ Q \subseteq group.replicas /\ Q \subseteq Node /\ b \in Nat /\ b >= BallotBase
      /\ reply' = reply /\ Structure /\ \A s \in Q : reply[c][s].promised = b
  BY StepTypes DEF Counts, HasPromises, IsBlocking, IsStep
<1>2. CASE \A s \in Q : v \notin votes[s]
  <2>1. Max(v + 1, BallotBase) \in 0..b /\ IsBallot(Max(v + 1, BallotBase))' /\ group' = group
    BY <1>1, StepTypes DEF Max, IsBallot
  <2>2. \A s \in Q : IsBound(s, Max(v + 1, BallotBase))'
    BY <1>1, <2>1, CountingBinds, BondingAfterwards DEF BondFacts, IsStep
  <2>3. \A s \in Q : (~Behind(s) => b <= promised[s]) /\ (~Behind(s)' => b <= promised'[s])
    BY <1>1 DEF IsStep, Structure, RepliesOK, IsReplyOf
  <2>4. \A s \in Q : v \notin votes'[s] BY <1>1, <1>2, <2>3, NewVote, StepTypes
  <2> QED BY <1>1, <2>2, <2>4, SameQuorums DEF IsDead, IsBlocking
<1>3. CASE \E s \in Q : v \in votes[s]
  <2>1. PICK s \in Q : v \in Proposals /\ Covers(reply[c][s].accepted, reply[c][s].head.generation, b - 1, v)
    BY <1>1, <1>3, VoteTypes DEF Coverage, RepliesCover
  <2>2. PICK t \in Q : /\ Found(c, Q) = reply[c][t].head /\ FoundBallot(c, Q) = reply[c][t].accepted
                       /\ Older(reply[c][s], reply[c][t])
    BY <1>1, Newest
  <2>3. CASE reply[c][t].accepted = 0 BY <1>1, <2>1, <2>2, <2>3, ReplyTypes, CoversMore DEF Older
  <2>4. 0 < reply[c][t].accepted /\ reply[c][t].accepted < v => b \in StaleBallots(v) BY <1>1, StaleMeans
  <2>5. b \in StaleBallots(v) => ~IsPurged(v, b - 1) BY <1>1 DEF IsPurged
  <2> QED BY <1>1, <2>1, <2>2, <2>3, <2>4, <2>5, ReplyTypes DEF Covers, Older
<1> QED BY <1>2, <1>3

LEMMA RejoinOverlooksNothing ==
    ASSUME IsSafeStep, NEW r \in group.replicas, Rejoins(r), NEW b \in Proposals, IsBound(r, b), NEW v \in 1..b
    PROVE  IsDead(v)' \/ Covers(accepted'[r], head'[r].generation, promised'[r] - 1, v)
<1>1. PICK Q : TakesOver(r, Q, used[r]) /\ r \in Node BY Rejoining, StepTypes
<1>2. Counts(r, Q, used[r]) BY <1>1 DEF TakesOver, Counts, AreEnough
<1>3. /\ promised'[r] = used[r] /\ ~Behind(r)' /\ used[r] \in Nat /\ used[r] >= BallotBase /\ used[r] # b
      /\ head'[r] = Found(r, Q) /\ (accepted'[r] = used[r] \/ accepted'[r] = FoundBallot(r, Q))
  BY <1>1 DEF TakesOver, HasPromises
<1>4. v \in Nat /\ v < used[r] BY <1>3, BondsAreHonoured, StepTypes
<1> QED BY <1>1, <1>2, <1>3, <1>4, NothingIsOverlooked DEF Covers

-----------------------------------------------------------------------------
(* What is passed, purged or covered stays so. *)

LEMMA AcceptsAboveBonds ==
    ASSUME IsStep, NEW r \in group.replicas, Accepts(r), NEW b \in Nat, IsBound(r, b) PROVE b <= accepted'[r]
BY BondsAreHonoured, StepTypes DEF Accepts, IsBallot

LEMMA StillPassed ==
    ASSUME IsSafeStep, NEW r \in group.replicas, NEW b \in Proposals, HasPassed(r, b) PROVE HasPassed(r, b)'
<1>1. IsBound(r, b) /\ b \in Nat /\ r \in Node /\ accepted'[r] \in Nat BY StepTypes DEF HasPassed
<1>2. SUFFICES ASSUME accepted'[r] # 0, NEW v \in 1..b, IsBallot(v), accepted'[r] < v PROVE IsDead(v)'
  BY <1>1, StillBound, SameQuorums DEF HasPassed
<1>3. CASE Stays(r) BY <1>1, <1>2, <1>3, StillDead DEF Stays, HasPassed
<1>4. CASE Rejoins(r) BY <1>1, <1>2, <1>4, RejoinOverlooksNothing, StillDead DEF Covers
<1>5. ~Accepts(r) /\ ~Forgets(r) /\ promised'[r] # 0 BY <1>1, <1>2, AcceptsAboveBonds, StepTypes DEF Forgets
<1>6. Returns(r) => Rejoins(r) BY <1>1, <1>2, Returning
<1> QED BY <1>1, <1>3, <1>4, <1>5, <1>6 DEF IsStep, Effects, AcceptorsMove

LEMMA StillPurged ==
    ASSUME IsSafeStep, NEW v \in Proposals, NEW limit, IsPurged(v, limit), ~IsDead(v)' PROVE IsPurged(v, limit)'
<1>1. group' = group /\ \A r \in group.replicas : HasPassed(r, v)' BY StillPassed, StepTypes DEF IsPurged
<1>2. v \in 1..v /\ IsBallot(v)' BY StepTypes
<1>3. \A r \in group.replicas : ~(0 < accepted'[r] /\ accepted'[r] < v) BY <1>1, <1>2 DEF HasPassed
<1>4. \A c, r \in Node : 0 < reply'[c][r].accepted /\ reply'[c][r].accepted < v => reply'[c][r] = reply[c][r]
  BY <1>3, EmptyReply DEF IsStep, Effects, RepliesMove, MayAnswer, StateOf
<1>5. StaleBallots(v)' \subseteq StaleBallots(v) BY <1>4 DEF StaleBallots, Replies
<1> QED BY <1>1, <1>5 DEF IsPurged

LEMMA StillCovered ==
    ASSUME IsSafeStep, NEW v \in Proposals, NEW a, NEW g, NEW limit, Covers(a, g, limit, v)
    PROVE  Covers(a, g, limit, v)'
<1>1. IsErased(v, g) => IsErased(v, g)' BY LineagesGrow DEF IsErased
<1> QED BY <1>1, StillPurged, StillDead, StepTypes DEF Covers

-----------------------------------------------------------------------------
(* The conjuncts of Coverage. *)

(* Every replica has passed the tombstone, so no new reply is stale, and the barrier is above the *)
(* old ones.                                                                                      *)
LEMMA CollectCovers ==
    ASSUME IsSafeStep, NEW r \in Node, Forgets(r), NEW v \in Proposals, v <= accepted[r],
           NEW limit \in Nat, barrier'[r] <= limit
    PROVE  Covers(None, head[r].generation, limit, v)'
<1> DEFINE t == accepted[r]
<1>1. t \in Proposals /\ lineage[t] \in collected' /\ head'[r].generation = Len(lineage[t]) BY Forgetting
<1>2. t \in Nat /\ v \in 1..t /\ IsBallot(v) /\ Structure /\ Bookkeeping BY StepTypes DEF IsStep
<1>3. PICK q \in DOMAIN reads : Collect(r, q, t, group.replicas) /\ t \in proposedBefore[q]
  BY DEF IsStep, Rules, CollectUsesANewRead
<1>4. \A s \in group.replicas : \E m \in ReportsBy(s, q) : m.accepted = t \/ (m.accepted = 0 /\ m.promised >= t)
  BY <1>3 DEF Collect, HoldsNothingElse, ReportsBy, Reports
<1>5. \A s \in group.replicas : HasPassed(s, t) BY <1>3, <1>4 DEF Coverage, ReportersHavePassed
<1>6. \A s \in group.replicas : HasPassed(s, v) BY <1>2, <1>5, Bonding DEF HasPassed, BondFacts
<1>7. \A b \in StaleBallots(v) : b \in Nat /\ b \in StaleBallots(t) BY <1>2, StaleMeans, ReplyTypes
<1>8. barrier'[r] = Most({0} \cup StaleBallots(t)) BY DEF IsStep, Record, RecordBarriers
<1>9. IsPurged(v, limit) BY <1>2, <1>6, <1>7, <1>8, HighestStale DEF IsPurged
<1>10. IsDead(v) \/ IsPast(lineage[v], lineage[t]) BY <1>1, <1>2 DEF Coverage, NothingIsSkipped, Precedes
<1>11. IsPast(lineage[v], lineage[t]) => IsErased(v, head[r].generation)'
  BY <1>1, <1>2, LineagesGrow, LineageTypes, GapSize, Lengths DEF IsPast, IsErased
<1> QED BY <1>2, <1>9, <1>10, <1>11, StillPurged, StillDead DEF Covers

LEMMA ChosenMeans ==
    ASSUME Structure, NEW v \in ChosenBallots
    PROVE  v \in Proposals /\ ~IsDead(v) /\ \A Q : IsBlocking(Q) => \E s \in Q : s \in group.replicas /\ v \in votes[s]
<1>1. PICK W \in WriteQuorums : \A r \in W : v \in votes[r] BY Choosing DEF Structure, ChosenByQuorums, ChosenBallots
<1> QED BY <1>1 DEF ChosenBallots, IsDead, IsBlocking

(* The votes that a node has kept were chosen before it asked, so another voter has reported. *)
LEMMA BackCovers ==
    ASSUME IsSafeStep, NEW n \in group.replicas, Returns(n), ~Rejoins(n), NEW v \in votes[n]
    PROVE  Covers(accepted'[n], head'[n].generation, promised'[n], v)
<1>1. n \in Node /\ Structure /\ head'[n].generation \in Nat /\ promised'[n] \in Nat /\ group.replicas \subseteq Node
  BY StepTypes DEF IsStep
<1>2. PICK q \in gathered[n], Q \in SUBSET group.replicas :
          /\ AreEnough(n, Q) /\ accepted'[n] = 0
          /\ \A s \in Q : \E m \in ReportsBy(s, q) :
                 m.accepted = 0 /\ m.promised <= promised'[n] /\ m.generation <= head'[n].generation
  BY <1>1, Returning, Zenon
<1>3. q \in DOMAIN reads /\ v \in chosenBefore[q] /\ v \in ChosenBallots
  BY DEF IsStep, Bookkeeping, GathersAreRecorded, ReadsAreRecorded, Returns
<1>4. PICK s \in Q : v \in votes[s] BY <1>1, <1>2, <1>3, ChosenMeans DEF AreEnough
<1>5. PICK m \in ReportsBy(s, q) :
          Covers(0, m.generation, m.promised, v) /\ m.promised <= promised'[n] /\ m.generation <= head'[n].generation
  BY <1>2, <1>3, <1>4 DEF Coverage, ReportsCover
<1> QED BY <1>1, <1>2, <1>5, ReportTypes, CoversMore

LEMMA AcceptorsStillCover == ASSUME IsSafeStep PROVE AcceptorsCover'
<1> DEFINE Limit(r) == Max(promised[r], barrier[r])
<1> SUFFICES ASSUME NEW r \in group.replicas, r \in Node, NEW v \in votes'[r], ~Behind(r)'
             PROVE  Covers(accepted[r], head[r].generation, Limit(r), v)'
  BY StepTypes DEF AcceptorsCover
<1>1. SUFFICES ASSUME v \in votes[r] PROVE Covers(accepted[r], head[r].generation, Limit(r), v)'
  BY NewVote, StepTypes DEF Covers
<1>2. v \in Proposals /\ v \in Nat /\ v \in 1..v /\ IsBound(r, v) BY <1>1, VoteTypes
<1>3. /\ barrier[r] \in Nat /\ barrier'[r] \in Nat /\ promised[r] \in Nat /\ promised'[r] \in Nat
      /\ head[r].generation \in Nat /\ head'[r].generation \in Nat
  BY BookkeepingIsKept, StepTypes DEF IsStep, Bookkeeping, BarriersOK
<1>4. Limit(r)' \in Nat /\ promised'[r] <= Limit(r)' /\ barrier'[r] <= Limit(r)' BY <1>3 DEF Max
<1>5. ASSUME NEW g \in Nat, NEW k \in Int, g <= head'[r].generation, k <= Limit(r)', Covers(accepted'[r], g, k, v)
      PROVE  Covers(accepted[r], head[r].generation, Limit(r), v)'
  <2>1. Covers(accepted'[r], head'[r].generation, Limit(r)', v) BY <1>3, <1>4, <1>5, CoversMore
  <2> QED BY <1>2, <2>1, StillCovered
<1>6. ~Behind(r) => Covers(accepted[r], head[r].generation, Limit(r), v) BY <1>1 DEF Coverage, AcceptorsCover
<1>7. CASE Stays(r)
  <2>1. Limit(r) \in Nat /\ Limit(r) <= Limit(r)'
    BY <1>3, <1>7 DEF Max, Stays, KeepsDisk, Forgets, IsStep, Record, RecordBarriers, Effects, AcceptorsMove
  <2> QED BY <1>3, <1>5, <1>6, <1>7, <2>1 DEF Stays, KeepsDisk
<1>8. CASE Accepts(r) BY <1>2, <1>8, AcceptsAboveBonds DEF Covers
<1>9. CASE Forgets(r)
  <2>1. accepted'[r] = 0 /\ (IsDead(v) \/ v <= accepted[r]) BY <1>6, <1>9, StepTypes DEF Forgets, Covers
  <2>2. CASE IsDead(v) BY <1>2, <2>2, StillDead DEF Covers
  <2> QED BY <1>2, <1>4, <1>9, <2>1, <2>2, CollectCovers
<1>10. CASE Rejoins(r)
  <2>1. CASE IsDead(v)' BY <2>1 DEF Covers
  <2> QED BY <1>2, <1>3, <1>4, <1>5, <1>10, <2>1, RejoinOverlooksNothing
<1>11. CASE Returns(r) /\ ~Rejoins(r) BY <1>1, <1>3, <1>4, <1>5, <1>11, BackCovers
<1> QED BY <1>7, <1>8, <1>9, <1>10, <1>11 DEF IsStep, Effects, AcceptorsMove, DisksMove

LEMMA EmptySpeakerCovers ==
    ASSUME IsSafeStep, NEW r \in group.replicas, Speaks(r), ~Behind(r), accepted[r] = None, accepted'[r] = None,
           NEW v \in votes[r]
    PROVE  Covers(None, head[r].generation, promised[r], v)
<1>1. Max(promised[r], barrier[r]) = promised[r] BY StepTypes DEF IsStep, Rules, FloorPassesStaleReplies, Max
<1> QED BY <1>1 DEF Coverage, AcceptorsCover

LEMMA RepliesStillCover == ASSUME IsSafeStep PROVE RepliesCover'
<1> SUFFICES ASSUME NEW c \in Node, NEW r \in group.replicas, r \in Node, NEW v \in votes'[r], v < reply'[c][r].promised
             PROVE  Covers(reply[c][r].accepted, reply[c][r].head.generation, reply[c][r].promised - 1, v)'
  BY StepTypes DEF RepliesCover
<1>1. v \in Nat /\ v > 0 /\ reply'[c][r] # NoReply BY NewVote, VoteTypes, StepTypes, EmptyReply
<1>2. CASE reply'[c][r] = reply[c][r]
  <2>1. /\ ~Behind(r) => reply[c][r].promised <= promised[r]
        /\ ~Behind(r)' => reply[c][r].promised <= promised'[r]
        /\ reply[c][r].promised \in Nat
    BY <1>2 DEF IsStep, Structure, RepliesOK, IsReplyOf
  <2>2. v \in votes[r] BY <1>1, <1>2, <2>1, NewVote, StepTypes
  <2> QED BY <1>2, <2>2, VoteTypes, StillCovered DEF Coverage, RepliesCover
<1>3. CASE reply'[c][r] # reply[c][r]
  <2>1. reply'[c][r] = StateOf(r)' /\ MayAnswer(r) /\ Speaks(r) BY <1>1, <1>3 DEF IsStep, Effects, RepliesMove, Speaks
  <2>2. CASE accepted'[r] # 0
    BY <2>1, <2>2, AcceptorsStillCover, StepTypes DEF AcceptorsCover, Covers, StateOf, MayAnswer, KeepsDisk
  <2>3. CASE accepted'[r] = 0
    <3>1. v \in votes[r] /\ Covers(0, head'[r].generation, promised[r], v) /\ promised'[r] > promised[r]
      BY <1>1, <2>1, <2>3, NewVote, EmptySpeakerCovers DEF MayAnswer
    <3>2. Covers(0, head'[r].generation, promised'[r] - 1, v) BY <3>1, CoversMore, StepTypes
    <3> QED BY <2>1, <2>3, <3>1, <3>2, VoteTypes, StillCovered DEF StateOf
  <2> QED BY <2>2, <2>3
<1> QED BY <1>2, <1>3

LEMMA ReportsStillCover == ASSUME IsSafeStep PROVE ReportsCover'
<1> SUFFICES ASSUME NEW r \in group.replicas, r \in Node, NEW q \in DOMAIN reads', NEW m \in ReportsBy(r, q)',
                    NEW v \in votes'[r], v \in chosenBefore'[q]
             PROVE  Covers(m.accepted, m.generation, m.promised, v)'
  BY StepTypes DEF ReportsCover
<1>1. v \in votes[r] /\ (q \in DOMAIN reads => v \in chosenBefore[q]) BY ReadsBegin, ChosenStays
<1> SUFFICES Covers(m.accepted, m.generation, m.promised, v) BY <1>1, VoteTypes, StillCovered
<1>2. CASE q \in DOMAIN reads /\ m \in ReportsBy(r, q) BY <1>1, <1>2 DEF Coverage, ReportsCover
<1>3. CASE m = ReportOf(r) /\ MayReport(r) /\ Speaks(r)
  BY <1>1, <1>3, EmptySpeakerCovers DEF ReportOf, MayReport, Coverage, AcceptorsCover, Covers
<1> QED BY <1>2, <1>3 DEF IsStep, Effects, ReadsMove

LEMMA ReportersStillPassed == ASSUME IsSafeStep PROVE ReportersHavePassed'
<1> SUFFICES ASSUME NEW r \in group.replicas, r \in Node, NEW q \in DOMAIN reads', NEW m \in ReportsBy(r, q)',
                    NEW b \in proposedBefore'[q], m.accepted = b \/ (m.accepted = 0 /\ m.promised >= b)
             PROVE  HasPassed(r, b)'
  BY StepTypes DEF ReportersHavePassed
<1>1. b \in Proposals /\ (q \in DOMAIN reads => b \in proposedBefore[q]) BY ReadsBegin
<1> SUFFICES HasPassed(r, b) BY <1>1, StillPassed
<1>2. CASE q \in DOMAIN reads /\ m \in ReportsBy(r, q) BY <1>1, <1>2 DEF Coverage, ReportersHavePassed
<1>3. CASE m = ReportOf(r) /\ MayReport(r)
  <2>1. b \in Nat /\ ~Behind(r) /\ promised[r] >= b /\ (accepted[r] = b \/ accepted[r] = 0)
    BY <1>1, <1>3, StepTypes DEF ReportOf, MayReport
  <2> QED BY <1>1, <2>1, Bonding DEF HasPassed, BondFacts, Bonds, ProposalsBind, IsStep
<1> QED BY <1>2, <1>3 DEF IsStep, Effects, ReadsMove

LEMMA NewProposalSkipsNothing ==
    ASSUME IsSafeStep, NEW b, NEW h, NEW line, Continues(b, h, line), NEW v \in Nat, IsBallot(v), v < b
    PROVE  IsDead(v)' \/ Precedes(v, line)
<1>1. b # group.preferred /\ v > 0 /\ Bookkeeping BY StepTypes DEF IsBallot, IsStep
<1>2. PICK c, Q : c \in Node /\ Counts(c, Q, b) /\ IsPrefix(FoundLineage(c, Q), line) /\ line \in Lineages
  BY <1>1 DEF Continues
<1>3. SUFFICES ASSUME v \in Proposals, Covers(FoundBallot(c, Q), Found(c, Q).generation, b - 1, v)
               PROVE  Precedes(v, line)
  BY <1>2, NothingIsOverlooked
<1>4. HasPromises(c, Q, b) BY <1>2 DEF Counts
<1>5. Precedes(v, FoundLineage(c, Q))
  <2>1. CASE FoundBallot(c, Q) = 0 BY <1>1, <1>2, <1>3, <1>4, <2>1, FoundLine DEF Covers, Precedes, IsErased, IsPast
  <2>2. CASE FoundBallot(c, Q) \in Proposals /\ FoundLineage(c, Q) = lineage[FoundBallot(c, Q)]
    <3>1. IsDead(v) \/ v \in 1..FoundBallot(c, Q) BY <1>1, <1>3, <2>2, StepTypes DEF Covers
    <3> QED BY <2>2, <3>1 DEF Precedes, Coverage, NothingIsSkipped
  <2> QED BY <1>2, <1>4, <2>1, <2>2, FoundLine
<1> QED BY <1>1, <1>2, <1>4, <1>5, FoundLine, LineageTypes, PastOfLonger DEF Precedes

LEMMA CoverageIsKept == ASSUME IsSafeStep PROVE Coverage'
<1>1. ASSUME NEW b \in Proposals', NEW v \in 1..b, IsBallot(v) PROVE Precedes(v, lineage[b])'
  <2>1. b \in Nat /\ v \in Nat /\ Proposals \subseteq Proposals' BY StepTypes
  <2>2. \A line : IsDead(v)' \/ Precedes(v, line) => Precedes(v, line)'
    BY <2>1, StillDead, LineagesGrow DEF Precedes, IsPast
  <2>3. CASE b \in Proposals BY <1>1, <2>2, <2>3, LineagesGrow DEF Coverage, NothingIsSkipped
  <2>4. CASE Continues(b, proposed'[b].head, lineage'[b])
    <3>1. CASE v = b BY <2>4, <3>1, Lengths DEF Continues, Precedes, IsPast
    <3> QED BY <1>1, <2>1, <2>2, <2>4, <3>1, NewProposalSkipsNothing
  <2> QED BY <2>3, <2>4, LineagesGrow
<1>2. NothingIsSkipped' BY <1>1, SameQuorums DEF NothingIsSkipped
<1> QED BY <1>2, AcceptorsStillCover, RepliesStillCover, ReportsStillCover, ReportersStillPassed DEF Coverage
=============================================================================
