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
  BY <1>1, StillBound, SameQuorums DEF HasPassed, IsRecent
<1>3. CASE Stays(r) BY <1>1, <1>2, <1>3, StillDead DEF Stays, HasPassed, IsRecent
<1>4. CASE Rejoins(r) BY <1>1, <1>2, <1>4, RejoinOverlooksNothing, StillDead DEF Covers
<1>5. ~Accepts(r) /\ ~Forgets(r) /\ promised'[r] # 0 BY <1>1, <1>2, AcceptsAboveBonds, Emptying, StepTypes
<1>6. Returns(r) => Rejoins(r) BY <1>1, <1>2, Returning
<1> QED BY <1>1, <1>3, <1>4, <1>5, <1>6 DEF IsStep, Effects, AcceptorsMove

LEMMA StillPurged ==
    ASSUME IsSafeStep, NEW v \in Proposals, NEW limit, IsPurged(v, limit), ~IsDead(v)' PROVE IsPurged(v, limit)'
<1>1. group' = group /\ \A r \in group.replicas : HasPassed(r, v)' BY StillPassed, StepTypes DEF IsPurged
<1>2. v \in 1..v /\ IsBallot(v)' BY StepTypes
<1>3. \A r \in group.replicas : ~(0 < accepted'[r] /\ accepted'[r] < v) BY <1>1, <1>2 DEF HasPassed, IsRecent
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

(* Every replica has passed the tombstone, so no new reply is stale, and the collector's new *)
(* promise is at least that of the old ones.                                                 *)
LEMMA CollectCovers ==
    ASSUME IsSafeStep, NEW r \in Node, Forgets(r), NEW v \in Proposals, v <= accepted[r], ~IsDead(v)
    PROVE  Covers(accepted[r], head[r].generation, promised[r], v)'
<1> DEFINE t == accepted[r]
<1>1. /\ t \in Proposals /\ proposed[t].head.versions = <<>> /\ accepted'[r] = 0
      /\ lineage[t] \in collected' /\ head'[r].generation = Len(lineage[t])
  BY Forgetting, Emptying
<1>2. t \in Nat /\ v \in 1..t /\ IsBallot(v) /\ Structure /\ Bookkeeping /\ promised'[r] \in Nat BY StepTypes DEF IsStep
<1>3. PICK q \in DOMAIN reads :
          \A s \in group.replicas : \E m \in ReportsBy(s, q) : m \in Clearances(s, q, t) /\ m.promised <= promised'[r]
  BY <1>2, CollectTakesPromises DEF Forgets, TakesPromises, Structure, Durable, NodesOK
<1>4. ASSUME NEW s \in group.replicas
      PROVE  /\ HasPassed(s, v)
             /\ \A c \in Node : reply[c][s].accepted \in 1..(v - 1) => reply[c][s].promised <= promised'[r]
  <2>1. PICK m \in ReportsBy(s, q) : m.promised <= promised'[r] /\ (m.accepted = t \/ (m.accepted = 0 /\ m.passed >= t))
    BY <1>3 DEF Clearances
  <2>2. s \in Node /\ m.promised \in Nat /\ m.passed \in Nat BY <1>2, ReportTypes, Types
  <2>3. PICK b \in Nat : v \in 1..b /\ HasReported(s, m, b) /\ (m.accepted = 0 \/ b = t)
    BY <1>2, <2>1, <2>2 DEF Coverage, ReportersHavePassed, ReportedBallot
  <2>4. HasPassed(s, v) BY <1>2, <2>3, Bonding DEF HasReported, HasPassed, IsRecent, BondFacts
  <2> QED BY <1>1, <1>2, <2>1, <2>2, <2>3, <2>4, ReplyTypes DEF HasReported, IsRecent
<1>5. \A c, s \in Node : s \notin group.replicas => reply[c][s] = NoReply BY <1>2 DEF Structure, RepliesOK, IsReplyOf
<1>6. IsPurged(v, promised'[r]) BY <1>2, <1>4, <1>5, StaleMeans, EmptyReply, ReplyTypes DEF IsPurged
<1>7. IsPast(lineage[v], lineage[t]) BY <1>1, <1>2 DEF Coverage, NothingIsSkipped, Precedes
<1>8. IsErased(v, head[r].generation)'
  BY <1>1, <1>2, <1>7, LineagesGrow, LineageTypes, GapSize, Lengths DEF IsPast, IsErased
<1> QED BY <1>1, <1>2, <1>6, <1>8, StillPurged DEF Covers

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
<1>2. PICK q \in disk[n].gatherings, Q \in SUBSET group.replicas :
          /\ AreEnough(n, Q) /\ accepted'[n] = 0
          /\ \A s \in Q : \E m \in ReportsBy(s, q) :
                 m.accepted = 0 /\ m.promised <= promised'[n] /\ m.generation <= head'[n].generation
  BY <1>1, Returning, Zenon
<1>3. q \in DOMAIN reads /\ v \in chosenBefore[q] /\ v \in ChosenBallots
  BY <1>1 DEF IsStep, Structure, GatheringsOK, Bookkeeping, GathersAreRecorded, ReadsAreRecorded, Returns
<1>4. PICK s \in Q : v \in votes[s] BY <1>1, <1>2, <1>3, ChosenMeans DEF AreEnough
<1>5. PICK m \in ReportsBy(s, q) :
          Covers(0, m.generation, m.promised, v) /\ m.promised <= promised'[n] /\ m.generation <= head'[n].generation
  BY <1>2, <1>3, <1>4 DEF Coverage, ReportsCover
<1> QED BY <1>1, <1>2, <1>5, ReportTypes, CoversMore

LEMMA AcceptorsStillCover == ASSUME IsSafeStep PROVE AcceptorsCover'
<1> SUFFICES ASSUME NEW r \in group.replicas, r \in Node, NEW v \in votes'[r], ~Behind(r)', ~IsDead(v)'
             PROVE  Covers(accepted[r], head[r].generation, promised[r], v)'
  BY StepTypes DEF AcceptorsCover, Covers
<1>1. SUFFICES ASSUME v \in votes[r] PROVE Covers(accepted[r], head[r].generation, promised[r], v)'
  BY NewVote, StepTypes DEF Covers
<1>2. v \in Proposals /\ v \in Nat /\ v \in 1..v /\ IsBound(r, v) /\ ~IsDead(v) BY <1>1, VoteTypes, StillDead
<1>3. promised[r] \in Nat /\ promised'[r] \in Nat /\ head[r].generation \in Nat /\ head'[r].generation \in Nat
  BY StepTypes
<1>4. ASSUME NEW g \in Nat, NEW k \in Int, g <= head'[r].generation, k <= promised'[r], Covers(accepted'[r], g, k, v)
      PROVE  Covers(accepted[r], head[r].generation, promised[r], v)'
  <2>1. Covers(accepted'[r], head'[r].generation, promised'[r], v) BY <1>3, <1>4, CoversMore
  <2> QED BY <1>2, <2>1, StillCovered
<1>5. ~Behind(r) => Covers(accepted[r], head[r].generation, promised[r], v) BY <1>1 DEF Coverage, AcceptorsCover
<1>6. CASE Stays(r) BY <1>3, <1>4, <1>5, <1>6 DEF Stays, KeepsDisk, IsStep, Effects, AcceptorsMove
<1>7. CASE Accepts(r) BY <1>2, <1>7, AcceptsAboveBonds DEF Covers
<1>8. CASE Forgets(r)
  <2>1. v <= accepted[r] BY <1>2, <1>5, <1>8, Emptying, StepTypes DEF Covers
  <2> QED BY <1>2, <1>8, <2>1, CollectCovers
<1>9. CASE Rejoins(r) BY <1>2, <1>3, <1>4, <1>9, RejoinOverlooksNothing
<1>10. CASE Returns(r) /\ ~Rejoins(r) BY <1>1, <1>3, <1>4, <1>10, BackCovers
<1> QED BY <1>6, <1>7, <1>8, <1>9, <1>10 DEF IsStep, Effects, AcceptorsMove, DisksMove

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
  <2>1. reply'[c][r] = StateOf(r)' /\ MayAnswer(r) BY <1>1, <1>3 DEF IsStep, Effects, RepliesMove
  <2>2. CASE accepted'[r] # 0
    BY <2>1, <2>2, AcceptorsStillCover, StepTypes DEF AcceptorsCover, Covers, StateOf, MayAnswer, KeepsDisk
  <2>3. CASE accepted'[r] = 0
    <3>1. v \in votes[r] /\ Covers(0, head'[r].generation, promised[r], v) /\ promised'[r] > promised[r]
      BY <1>1, <2>1, <2>3, NewVote DEF MayAnswer, Coverage, AcceptorsCover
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
<1>3. CASE m = ReportOf(r) /\ MayReport(r) BY <1>1, <1>3 DEF ReportOf, MayReport, Coverage, AcceptorsCover, Covers
<1> QED BY <1>2, <1>3 DEF IsStep, Effects, ReadsMove

(* A new reply shows the state of a replica that has passed b, so it is not stale. *)
LEMMA StillReported ==
    ASSUME IsSafeStep, NEW r \in group.replicas, NEW m, NEW b, HasReported(r, m, b) PROVE HasReported(r, m, b)'
<1>1. b \in Proposals /\ HasPassed(r, b)' BY StillPassed DEF HasReported
<1>2. r \in Node /\ b \in Nat /\ b \in Proposals' /\ proposed'[b] = proposed[b]
  BY <1>1, StepTypes DEF IsStep, Effects, ProposalsGrow
<1>3. \A a : IsRecent(a, b) => IsRecent(a, b)' BY <1>2, StillDead, SameQuorums DEF IsRecent
<1>4. \A c \in Node : reply'[c][r] = reply[c][r] \/ reply'[c][r].accepted \in {0, accepted'[r]}
  BY <1>2, EmptyReply DEF IsStep, Effects, RepliesMove, StateOf
<1> QED BY <1>1, <1>2, <1>3, <1>4 DEF HasReported, HasPassed, IsRecent

LEMMA ReportersStillPassed == ASSUME IsSafeStep PROVE ReportersHavePassed'
<1> SUFFICES ASSUME NEW r \in group.replicas, r \in Node, NEW q \in DOMAIN reads', NEW m \in ReportsBy(r, q)',
                    NEW b, b = ReportedBallot(m), b # 0
             PROVE  HasReported(r, m, b)'
  BY StepTypes DEF ReportersHavePassed
<1> SUFFICES HasReported(r, m, b) BY StillReported
<1>1. CASE q \in DOMAIN reads /\ m \in ReportsBy(r, q) BY <1>1 DEF Coverage, ReportersHavePassed
<1>2. CASE m = ReportOf(r) /\ MayReport(r)
  <2>1. Structure /\ ~Behind(r) /\ m.accepted = accepted[r] BY <1>2 DEF IsStep, MayReport, ReportOf
  <2>2. b \in Proposals /\ b \in 1..promised[r] /\ accepted[r] \in {0, b}
    BY <1>2, <2>1, Passing, Types DEF ReportOf, ReportedBallot
  <2>3. HasPassed(r, b) BY <2>1, <2>2, Bonding, Types DEF HasPassed, IsRecent, BondFacts, Bonds, ProposalsBind
  <2>4. m.accepted = 0 \/ proposed[b].head.versions = <<>> => m.promised = promised[r]
    BY <1>2, <2>1, <2>2 DEF ReportOf, Structure, Durable, AcceptorsOK, IsHeadOf
  <2>5. \A c \in Node : ~(reply[c][r].promised > promised[r]) BY <2>1, Types DEF Structure, RepliesOK, IsReplyOf
  <2> QED BY <2>2, <2>3, <2>4, <2>5 DEF HasReported
<1> QED BY <1>1, <1>2 DEF IsStep, Effects, ReadsMove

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
