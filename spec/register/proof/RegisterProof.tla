---------------------------- MODULE RegisterProof ---------------------------
(***************************************************************************)
(* The theorems about the register, for any number of nodes, replicas,     *)
(* ballots, reads and restarts, and for any write quorum.  They are at the *)
(* end of this module.  BasicsProof has the two assumptions.               *)
(***************************************************************************)
EXTENDS ClientsProof

USE DEF None, Typed

LEMMA Initially == ASSUME Init, EmptyHistory PROVE Invariant
<1>1. PICK replicas \in SUBSET Node, preferred \in Node :
          preferred \in replicas /\ \E size \in 1..Cardinality(replicas) : InitWith(replicas, preferred, size)
  BY DEF Init
<1>2. /\ GroupOK /\ NodesOK /\ RepliesExist /\ DOMAIN proposed = {} /\ DOMAIN reads = {}
      /\ \A n \in Node : /\ promised[n] = 0 /\ accepted[n] = 0 /\ used[n] = 0 /\ head[n] = NoHead /\ ~Behind(n)
                         /\ disk[n].gatherings = {} /\ \A c \in Node : reply[c][n] = NoReply
  <2>1. NodesOK BY <1>1, {} \in SUBSET Nat DEF InitWith, NodesOK, FirstDisk
  <2> QED BY <1>1, <2>1 DEF InitWith, GroupOK, RepliesExist, FirstDisk, Behind
<1>3. IsHeadOf(0, NoHead) /\ IsFiniteSet({}) BY VacantHeads, FS_EmptySet DEF IsHeadOf
<1>4. AllReports = {} /\ group.replicas \subseteq Node /\ DOMAIN <<>> = {} BY <1>2 DEF AllReports, GroupOK
<1> USE <1>2, <1>3, <1>4, EmptyReply DEF Proposals
<1>5. Structure
  BY DEF Structure, Durable, ProposalsOK, ClaimedOnce, AcceptorsOK, BehindIsEmpty, RepliesOK, IsReplyOf,
         FencesHold, IsUnfenced, ReadsOK, ReportsOK, GatheringsOK
<1> USE DEF EmptyHistory
<1>6. Bookkeeping
  BY DEF Bookkeeping, VotesAreRecorded, VotesAreRecordedOf, HasVoted, ReadsAreRecorded, GathersAreRecorded,
         LineagesAreRecorded, GenerationChain, OnlyTombstonesAreCollected
<1>7. Bonds /\ Coverage
  BY DEF Bonds, ProposalsBind, VotesBind,
         Coverage, AcceptorsCover, RepliesCover, ReportsCover, ReportersHavePassed, NothingIsSkipped
<1>8. Clients
  BY DEF Clients, ObservedIsChosen, IsReached, ProposalsAreFresh, ResponsesAreChosen, ResponsesAreFresh, ReadsAreFresh
<1> QED BY <1>5, <1>6, <1>7, <1>8 DEF Invariant

LEMMA Stuttering == ASSUME Invariant, UNCHANGED recordedVars PROVE Invariant'
<1>1. UNCHANGED vars BY DEF recordedVars, allVars
<1>2. Structure' BY <1>1, HealingActions, StructureIsKept DEF Invariant
<1> USE DEF recordedVars, allVars, vars, history, Invariant
<1>3. /\ Proposals' = Proposals /\ WriteQuorums' = WriteQuorums /\ ReadQuorums' = ReadQuorums
      /\ \A r, q : ReportsBy(r, q)' = ReportsBy(r, q)
  BY DEF Proposals, WriteQuorums, ReadQuorums, ReadQuorum, Overlapping, ReportsBy, Reports
<1>4. ChosenBallots' = ChosenBallots /\ \A v : StaleBallots(v)' = StaleBallots(v)
  <2>1. \A b : Chosen(b)' <=> Chosen(b) BY <1>2, <1>3, Choosing, Afterwards DEF ChosenByQuorums, Structure
  <2>2. Replies' = Replies BY DEF Replies
  <2>3. ChosenBallots' = ChosenBallots BY <1>3, <2>1 DEF ChosenBallots
  <2> QED BY <2>2, <2>3 DEF StaleBallots
<1>5. \A n, R, b : Upholds(n, R, b)' <=> Upholds(n, R, b) BY <1>3 DEF Upholds, Behind
<1>6. \A r, b : IsBound(r, b)' <=> IsBound(r, b) BY <1>3, <1>5 DEF IsBound
<1>7. \A v : IsDead(v)' <=> IsDead(v) BY <1>3, <1>6 DEF IsDead
<1>8. \A r, a, b : (HasPassed(r, b)' <=> HasPassed(r, b)) /\ (IsRecent(a, b)' <=> IsRecent(a, b))
  BY <1>6, <1>7 DEF HasPassed, IsRecent, IsBallot
<1>9. \A a, g, k, v : Covers(a, g, k, v)' <=> Covers(a, g, k, v) BY <1>4, <1>7, <1>8 DEF Covers, IsErased, IsPurged
<1>10. Bookkeeping'
  BY <1>3, <1>4 DEF Bookkeeping, VotesAreRecorded, VotesAreRecordedOf, HasVoted, ReadsAreRecorded, GathersAreRecorded,
     Behind, FencedByAll, LineagesAreRecorded, GenerationChain, OnlyTombstonesAreCollected
<1>11. Bonds' /\ Coverage'
  BY <1>3, <1>6, <1>7, <1>8, <1>9 DEF Bonds, ProposalsBind, VotesBind, Coverage, AcceptorsCover, RepliesCover,
     ReportsCover, ReportersHavePassed, HasReported, NothingIsSkipped, Precedes, IsPast, IsBallot, Behind
<1>12. Clients'
  BY <1>3, <1>4, <1>7
  DEF Clients, ObservedIsChosen, IsReached, ProposalsAreFresh, ResponsesAreChosen, ResponsesAreFresh, ReadsAreFresh
<1> QED BY <1>2, <1>10, <1>11, <1>12

LEMMA Induction == Invariant /\ [HealingNext /\ Record]_recordedVars => Invariant'
BY Stuttering, HealingActions, StructureIsKept, BookkeepingIsKept, BondsAreKept, CoverageIsKept, ClientsAreKept
DEF Invariant, IsStep, IsSafeStep

LEMMA Survival == ASSUME Invariant PROVE AcknowledgedSurvives
<1> DEFINE B == { r \in group.replicas : Behind(r) }
<1> USE DEF Invariant
<1> SUFFICES ASSUME Cardinality(B) < group.writeQuorum, NEW v \in ChosenBallots
             PROVE  \E r \in group.replicas :
                        /\ ~Behind(r)
                        /\ IF accepted[r] = 0 THEN IsErased(v, head[r].generation)
                           ELSE IsPast(lineage[v], lineage[accepted[r]])
  BY DEF AcknowledgedSurvives, Clients, ResponsesAreChosen
<1>1. PICK W \in WriteQuorums : \A r \in W : v \in votes[r] BY Choosing DEF Structure, ChosenByQuorums, ChosenBallots
<1>2. B \subseteq Node /\ W \subseteq group.replicas /\ Cardinality(W) >= group.writeQuorum /\ group.writeQuorum \in Nat
  BY DEF Structure, GroupOK, WriteQuorums
<1>3. ~(W \subseteq B)
  <2> HIDE DEF B
  <2> QED BY <1>2, Sizes, SubsetSize
<1>4. PICK r \in group.replicas : ~Behind(r) /\ v \in votes[r] BY <1>1, <1>2, <1>3
<1>5. v \in Proposals /\ (v <= accepted[r] \/ (accepted[r] = 0 /\ IsErased(v, head[r].generation)))
  BY <1>4, ChosenMeans DEF Coverage, AcceptorsCover, Covers
<1> QED BY <1>4, <1>5, ChosenIsPast, Types

LEMMA Conclusion == Invariant => ProvedPromises
<1> HAVE Invariant
<1> USE DEF Invariant
<1>1. PromiseKept /\ OneHeadABallot
  BY DEF PromiseKept, OneHeadABallot, Structure, GroupOK, Durable, AcceptorsOK, IsHeadOf
<1>2. Agreement BY ChosenIsPast, Types DEF Agreement, ChosenBallots, Proposals
<1>3. AcknowledgedIsChosen /\ ReadsAreChosen
  BY DEF AcknowledgedIsChosen, ReadsAreChosen, Clients, ResponsesAreChosen, ChosenBallots
<1> QED BY <1>1, <1>2, <1>3, Survival DEF ProvedPromises, Bookkeeping, Clients

-----------------------------------------------------------------------------
(* The history forbids no step of the protocol: see Record in RegisterHistory. *)
THEOREM EveryProposalHasALineage == HealingNext /\ proposed' # proposed => ProposesWith(LAMBDA line : TRUE)
<1> HAVE HealingNext /\ proposed' # proposed
<1>1. \A n, x : ~Prepare(n, x) /\ ~Promise(n, x) /\ ~Accept(n, x) /\ ~Adopt(n, x) /\ ~Report(n, x) /\ ~Restart(n)
  BY DEF Prepare, Promise, Accept, Adopt, Report, Restart
<1>2. \A n, x, y : ~Acknowledge(n, x, y) /\ ~Refuse(n, x, y) /\ ~Read(n, x, y) BY DEF Acknowledge, Refuse, Read, vars
<1>3. \A n, x, y, z : ~Collect(n, x, y, z) /\ ~Floor(n, x, y) /\ ~Back(n, x, y) BY DEF Collect, Floor, Back
<1>4. \A n, x : ~Lose(n) /\ ~FenceDisk(n, x) /\ ~Gather(n, x) BY DEF Lose, FenceDisk, Gather
<1> QED BY <1>1, <1>2, <1>3, <1>4, Zenon DEF ProposesWith, HealingNext, Next

(* Every behaviour of Healing keeps the promises, however many disks are lost.  Only *)
(* AcknowledgedSurvives limits the number of replicas that are behind at one time.   *)
THEOREM HealingKeepsThePromises == RecordedHealingSpec => []ProvedPromises
<1>1. Init /\ EmptyHistory => Invariant BY Initially
<1> QED BY <1>1, Induction, Conclusion, PTL DEF RecordedHealingSpec

(* So does every behaviour of Register. *)
THEOREM TheRegisterKeepsItsPromises == RecordedSpec => []ProvedPromises
<1>1. [Next /\ Record]_recordedVars => [HealingNext /\ Record]_recordedVars BY DEF HealingNext
<1> QED BY <1>1, HealingKeepsThePromises, PTL DEF RecordedSpec, RecordedHealingSpec
=============================================================================
