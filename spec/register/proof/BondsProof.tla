----------------------------- MODULE BondsProof -----------------------------
(***************************************************************************)
(* Layer 3 of RegisterInvariant is inductive.  In plain Paxos, a promise   *)
(* is kept because it is on a disk.  This module shows that a promise on   *)
(* which a coordinator has relied is kept even if disks are lost, so that  *)
(* a dead ballot stays dead.                                               *)
(***************************************************************************)
EXTENDS BookkeepingProof

USE DEF None, Typed

LEMMA ReportTypes ==
    ASSUME Structure, NEW r \in Node, NEW q, NEW m \in ReportsBy(r, q)
    PROVE  q \in DOMAIN reads /\ m.accepted \in Nat /\ m.promised \in Nat /\ m.generation \in Nat /\ m.passed \in Nat
<1>1. q \in DOMAIN reads BY DEF ReportsBy, Reports
<1> QED BY <1>1 DEF Structure, ReportsOK

(* The heart of recovery: a node that returns has heard from a member of R. *)
LEMMA StillUpheld ==
    ASSUME IsStep, NEW b \in Nat, NEW R \in ReadQuorums, \A s \in R : Upholds(s, R, b),
           NEW n \in group.replicas, Upholds(n, R, b)
    PROVE  Upholds(n, R, b)'
<1> USE DEF IsStep
<1>1. n \in Node /\ R \subseteq Node BY StepTypes, SameQuorums
<1>2. \A s \in R \cup {n} : ~Behind(s) => promised[s] >= b /\ (~Loses(s) => promised'[s] >= b)
  BY <1>1, StepTypes DEF Upholds, Effects, AcceptorsMove
<1>3. CASE Loses(n) BY <1>1, <1>3 DEF Upholds, Effects, DisksMove
<1>4. CASE ~Loses(n) /\ ~Behind(n) BY <1>1, <1>2, <1>4 DEF Upholds, Effects, DisksMove
<1>5. CASE Behind(n) /\ Behind(n)'
  <2>1. \A s \in R : reply'[n][s] = NoReply \/ reply'[n][s].promised >= b
    BY <1>1, <1>2, <1>5 DEF Upholds, Effects, RepliesMove, MayAnswer, KeepsDisk, StateOf
  <2>2. \A q \in disk'[n].gatherings : q \in DOMAIN reads' /\ (q \in DOMAIN reads => q \in disk[n].gatherings)
    BY <1>1, ReadsBegin DEF Effects, DisksMove, Structure, GatheringsOK
  <2>3. \A s \in R, q \in disk'[n].gatherings : \A m \in ReportsBy(s, q)' : m.accepted = 0 => m.promised >= b
    BY <1>1, <1>2, <1>5, <2>2 DEF Upholds, Effects, ReadsMove, MayReport, ReportOf
  <2> QED BY <1>5, <2>1, <2>3 DEF Upholds
<1>6. CASE Returns(n) /\ Rejoins(n)
  <2>1. PICK Q : TakesOver(n, Q, used[n]) BY <1>1, <1>6, Rejoining
  <2>2. PICK s \in R : reply[n][s].promised = promised'[n] /\ promised'[n] > promised[n]
    BY <2>1 DEF TakesOver, AreEnough, HasPromises
  <2> QED BY <1>1, <1>6, <2>2, EmptyReply, StepTypes DEF Upholds, Returns
<1>7. CASE Returns(n) /\ ~Rejoins(n)
  <2>1. \E q \in disk[n].gatherings, s \in R : \E m \in ReportsBy(s, q) : m.accepted = 0 /\ m.promised <= promised'[n]
    BY <1>1, <1>7, Returning, Zenon DEF AreEnough
  <2> QED BY <1>1, <1>7, <2>1, ReportTypes, StepTypes DEF Upholds, Returns
<1> QED BY <1>3, <1>4, <1>5, <1>6, <1>7 DEF Returns

LEMMA StillBound == ASSUME IsStep, NEW r \in group.replicas, NEW b \in Nat, IsBound(r, b) PROVE IsBound(r, b)'
<1>1. ASSUME NEW R \in ReadQuorums, \A n \in R \cup {r} : Upholds(n, R, b), NEW n \in R \cup {r} PROVE Upholds(n, R, b)'
  BY <1>1, StillUpheld, SameQuorums
<1> QED BY <1>1, SameQuorums DEF IsBound, IsStep, Effects, ProposalsGrow

(* Facts about one state, which the steps need both before and after. *)
BondFacts ==
    \A r \in group.replicas, b \in Nat : IsBound(r, b) =>
        /\ \A a \in Nat : IsBallot(a) /\ a <= b => IsBound(r, a)
        /\ \A s \in group.replicas : ~Behind(s) /\ promised[s] >= b => IsBound(s, b)
        /\ ~Behind(r) => b = group.preferred \/ promised[r] >= b

LEMMA Bonding == Structure => BondFacts
<1> HAVE Structure
<1>1. ASSUME NEW R \in ReadQuorums, NEW n \in Node, NEW a \in Nat, NEW b \in Nat, a <= b, Upholds(n, R, b)
      PROVE  Upholds(n, R, a)
  <2>1. R \subseteq Node /\ promised[n] \in Nat BY Types DEF ReadQuorums
  <2> QED BY <1>1, <2>1, ReplyTypes, ReportTypes DEF Upholds
<1>2. ASSUME NEW r \in group.replicas, NEW a \in Nat, NEW b \in Nat, a <= b, a >= BallotBase, IsBound(r, b)
      PROVE  IsBound(r, a)
  <2>1. PICK R \in ReadQuorums : \A n \in R \cup {r} : Upholds(n, R, b) BY <1>2, Types DEF IsBound
  <2>2. R \cup {r} \subseteq Node BY Types DEF ReadQuorums
  <2> QED BY <1>1, <1>2, <2>1, <2>2 DEF IsBound
<1>3. \A n, R, b : ~Behind(n) => (Upholds(n, R, b) <=> promised[n] >= b) BY DEF Upholds
<1>4. \A r, s, b : IsBound(r, b) /\ ~Behind(s) /\ promised[s] >= b => IsBound(s, b) BY <1>3 DEF IsBound
<1>5. \A r, b : IsBound(r, group.preferred) /\ (IsBound(r, b) /\ ~Behind(r) => b = group.preferred \/ promised[r] >= b)
  BY <1>3 DEF IsBound
<1> QED BY <1>2, <1>4, <1>5 DEF BondFacts, IsBallot

LEMMA BondingAfterwards == Structure' => BondFacts'
BY Bonding, PTL

LEMMA BondsAreHonoured ==
    ASSUME IsStep, NEW r \in group.replicas, NEW b \in Nat, IsBound(r, b), b # group.preferred
    PROVE  (~Behind(r) => promised[r] >= b) /\ (~Behind(r)' => promised'[r] >= b)
BY StillBound, Bonding, BondingAfterwards DEF IsStep, BondFacts, Effects, ProposalsGrow

LEMMA StillDead == ASSUME IsStep, NEW v \in Nat, IsDead(v) PROVE IsDead(v)'
<1> DEFINE b == Max(v + 1, BallotBase)
<1>1. b \in Nat /\ b > v /\ b # group.preferred BY StepTypes DEF Max
<1>2. ASSUME NEW r \in group.replicas, v \notin votes[r], IsBound(r, b) PROVE v \notin votes'[r] /\ IsBound(r, b)'
  BY <1>1, <1>2, StillBound, BondsAreHonoured, NewVote, StepTypes
<1> QED BY <1>2, SameQuorums DEF IsDead

(* A replica is bound by a promise that is counted.  If it is behind, the coordinator has not *)
(* fenced it yet, so it has not begun to recover.                                             *)
LEMMA CountingBinds ==
    ASSUME IsStep, NEW c \in Node, NEW Q, NEW b, Counts(c, Q, b) PROVE \A s \in Q : IsBound(s, b)'
<1>1. ASSUME NEW R \in ReadQuorums, NEW s \in Q PROVE Upholds(s, R, b)'
  <2>1. s \in group'.replicas /\ s \in Node /\ R \subseteq Node /\ reply'[c][s].promised = b /\ reply'[c][s] # NoReply
    BY StepTypes, SameQuorums, EmptyReply DEF Counts, HasPromises, IsBlocking
  <2>2. CASE ~Behind(s)' BY <2>1, <2>2 DEF Upholds, IsStep, Structure, RepliesOK, IsReplyOf
  <2>3. Behind(s)' => IsUnfenced(s)' BY <2>1 DEF IsStep, Structure, FencesHold, IsUnfenced, FencedByAll
  <2> QED BY <2>1, <2>2, <2>3, GathersStayRecorded
          DEF Upholds, IsStep, Structure, FencesHold, IsUnfenced, GathersAreRecorded
<1>2. \A R : ~Behind(c)' /\ promised'[c] = b => Upholds(c, R, b)' BY DEF Upholds, Counts, HasPromises
<1>3. PICK R \in ReadQuorums : Q \subseteq R /\ \A n \in R : Upholds(n, R, b)' BY <1>1, <1>2 DEF Counts
<1> QED BY <1>3, SameQuorums DEF IsBound

LEMMA BondsAreKept == ASSUME IsStep, Bonds PROVE Bonds'
<1>1. ASSUME NEW b \in Proposals' PROVE \E r \in group.replicas : IsBound(r, b)'
  <2>1. CASE b \in Proposals BY <2>1, StillBound, StepTypes DEF Bonds, ProposalsBind
  <2>2. CASE b = group.preferred BY <2>2, StepTypes DEF IsBound, GroupOK
  <2>3. ASSUME NEW c \in Node, NEW Q, Counts(c, Q, b) PROVE \E r \in group.replicas : IsBound(r, b)'
    <3>1. \E r \in Q : r \in group.replicas BY <2>3 DEF Counts, HasPromises, IsBlocking
    <3> QED BY <2>3, <3>1, CountingBinds
  <2> QED BY <2>1, <2>2, <2>3, LineagesGrow DEF Continues
<1>2. ASSUME NEW r \in group.replicas, NEW b \in votes'[r] PROVE IsBound(r, b)'
  <2>1. CASE b \in votes[r]
    BY <2>1, StillBound, StepTypes DEF Bonds, VotesBind, IsStep, Bookkeeping, VotesAreRecorded, VotesAreRecordedOf
  <2>2. CASE b = accepted'[r] /\ b \in Proposals' /\ ~Behind(r)'
    BY <1>1, <2>2, BondingAfterwards, StepTypes DEF BondFacts, IsStep
  <2> QED BY <2>1, <2>2, NewVote
<1> QED BY <1>1, <1>2, StepTypes DEF Bonds, ProposalsBind, VotesBind
=============================================================================
