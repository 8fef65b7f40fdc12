--------------------------- MODULE StructureProof ---------------------------
(***************************************************************************)
(* Layer 1 of RegisterInvariant is inductive.  This module takes the       *)
(* actions one by one, and sums up what they have in common as `Effects`.  *)
(* The later layers mostly use that summary.                               *)
(***************************************************************************)
EXTENDS BasicsProof

USE DEF None

(* The simple facts that most steps below need. *)
Typed ==
    /\ GroupOK /\ group.replicas \subseteq Node
    /\ BallotBase \in Nat /\ group.preferred \in 1..(BallotBase - 1)
    /\ \A b \in Proposals : b \in Nat /\ b > 0 /\ IsBallot(b)
    /\ \A r \in Node : /\ promised[r] \in Nat /\ accepted[r] \in Nat /\ head[r].generation \in Nat
                       /\ accepted[r] <= promised[r] /\ (accepted[r] = 0 \/ accepted[r] \in Proposals)
                       /\ Behind(r) => promised[r] = 0

USE DEF Typed

LEMMA Types == Structure => Typed
<1> HAVE Structure
<1>1. GroupOK /\ NodesOK /\ ProposalsOK /\ AcceptorsOK /\ BehindIsEmpty BY DEF Structure, Durable
<1> QED BY <1>1, Numbers DEF GroupOK, NodesOK, ProposalsOK, AcceptorsOK, BehindIsEmpty, IsBallot, IsHeadOf, IsHead

LEMMA ReplyTypes ==
    ASSUME Structure
    PROVE  \A c, r \in Node : /\ reply[c][r].promised \in Nat /\ reply[c][r].accepted \in Nat
                              /\ reply[c][r].head.generation \in Nat
BY DEF Structure, RepliesOK, IsReplyOf, IsHeadOf, IsHead

(* Found and FoundBallot are those of a newest reply. *)
LEMMA Newest ==
    ASSUME Structure, NEW c \in Node, NEW Q, IsBlocking(Q)
    PROVE  \E t \in Q : /\ Found(c, Q) = reply[c][t].head /\ FoundBallot(c, Q) = reply[c][t].accepted
                        /\ \A s \in Q : Older(reply[c][s], reply[c][t])
<1> DEFINE ballots == [r \in Q |-> reply[c][r].accepted]
           generations == [r \in Q |-> reply[c][r].head.generation]
<1>1. Q \subseteq Node /\ Q # {} BY Types DEF IsBlocking
<1>2. \A r \in Q : ballots[r] = reply[c][r].accepted /\ generations[r] = reply[c][r].head.generation OBVIOUS
<1> HIDE DEF ballots, generations
<1>3. \A r \in Q : ballots[r] \in Nat /\ generations[r] \in Nat BY <1>1, <1>2, ReplyTypes
<1>4. PICK x \in Q : \A s \in Q : ballots[s] <= ballots[x] BY <1>1, <1>3, Sizes, Maximum, Zenon
<1> DEFINE Top == { r \in Q : ballots[r] = ballots[x] }
<1>5. IsFiniteSet(Top) /\ Top # {} /\ \A r \in Top : generations[r] \in Nat BY <1>1, <1>3, Sizes
<1>6. PICK y \in Top : \A s \in Top : generations[s] <= generations[y] BY <1>5, Maximum, Zenon
<1>7. y \in Q /\ \A s \in Q : Older(reply[c][s], reply[c][y]) BY <1>2, <1>3, <1>4, <1>6 DEF Older
<1>8. PICK t \in Q : Found(c, Q) = reply[c][t].head /\ \A s \in Q : Older(reply[c][s], reply[c][t])
  BY <1>7, Zenon DEF Found
<1>9. \A s \in Q : reply[c][s].accepted <= reply[c][t].accepted BY <1>2, <1>3, <1>8 DEF Older
<1>10. PICK u \in Q : /\ FoundBallot(c, Q) = reply[c][u].accepted
                      /\ \A s \in Q : reply[c][s].accepted <= reply[c][u].accepted
  BY <1>9, Zenon DEF FoundBallot
<1> QED BY <1>2, <1>3, <1>8, <1>9, <1>10

(* Coordinator c holds promises of the unused ballot b from the blocking set Q. *)
HasPromises(c, Q, b) ==
    /\ IsBlocking(Q) /\ b \in Nat /\ b >= BallotBase /\ b \notin Proposals
    /\ \A s \in Q : reply[c][s].promised = b

LEMMA Finding ==
    ASSUME Structure, NEW c \in Node, NEW Q, NEW b, HasPromises(c, Q, b)
    PROVE  FoundBallot(c, Q) \in 0..(b - 1) /\ IsHeadOf(FoundBallot(c, Q), Found(c, Q))
<1>1. PICK t \in Q : Found(c, Q) = reply[c][t].head /\ FoundBallot(c, Q) = reply[c][t].accepted
  BY Newest DEF HasPromises
<1>2. t \in Node /\ b > 0 BY Types DEF HasPromises, IsBlocking
<1> QED BY <1>1, <1>2 DEF HasPromises, Structure, RepliesOK, IsReplyOf, IsHeadOf

-----------------------------------------------------------------------------
(* The actions that compute something, in a form without CHOOSE, Cardinality or @@. *)

Adds(b, h) ==
    /\ b \notin Proposals /\ Proposals' = Proposals \cup {b}
    /\ proposed'[b].head = h /\ proposed'[b].next \in Nat /\ IsHead(h) /\ IsBallot(b)
    /\ \A other \in Proposals : proposed'[other] = proposed[other]

LEMMA ClaimAdds ==
    ASSUME Structure, NEW c \in Node, NEW next \in Nat, NEW change, Claim(c, c, next, change)
    PROVE  c = group.preferred /\ Adds(c, Apply(change, NoHead))
<1>1. c \notin Proposals /\ c = group.preferred /\ IsBallot(c)
  BY Numbers DEF Structure, Durable, ClaimedOnce, Claim, IsBallot
<1>2. IsHead(NoHead) BY VacantHeads
<1>3. IsHead(Apply(change, NoHead)) BY <1>2, ApplyCountsGenerations, Zenon DEF CountsGenerations
<1> QED BY <1>1, <1>3, Adding DEF Claim, Adds, Proposals

LEMMA ProposeAdds ==
    ASSUME Structure, NEW c \in Node, NEW next \in Nat, NEW Q, NEW change, Propose(c, used[c], next, Q, change)
    PROVE  Q \in ReadQuorums /\ HasPromises(c, Q, used[c]) /\ Adds(used[c], Apply(change, Found(c, Q)))
<1>1. Q \in ReadQuorums BY DEF Propose, ReadQuorums
<1>2. HasPromises(c, Q, used[c])
  BY <1>1, ReadQuorumsBlock DEF Structure, Durable, NodesOK, ClaimedOnce, Propose, HasPromises, Proposals
<1>3. IsHead(Found(c, Q)) BY <1>2, Finding DEF IsHeadOf
<1>4. IsHead(Apply(change, Found(c, Q))) BY <1>3, ApplyCountsGenerations, Zenon DEF CountsGenerations
<1> QED BY <1>1, <1>2, <1>4, Adding DEF Propose, Adds, Proposals, HasPromises, IsBallot

(* Rejoin proposes what it found anew, unless that is nothing or a write quorum holds it. *)
TakesOver(r, Q, b) ==
    /\ r \in group.replicas /\ AreEnough(r, Q) /\ HasPromises(r, Q, b)
    /\ promised'[r] = b /\ b > promised[r] /\ head'[r] = Found(r, Q) /\ ~Behind(r)' /\ reply' = reply
    /\ \/ accepted'[r] = b /\ Adds(b, Found(r, Q))
       \/ /\ accepted'[r] = FoundBallot(r, Q) /\ proposed' = proposed
          /\ accepted'[r] = None \/ \E W \in WriteQuorums : \A s \in W : reply[r][s].accepted = accepted'[r]

LEMMA RejoinTakesOver ==
    ASSUME Structure, NEW r \in Node, NEW Q, Rejoin(r, used[r], Q) PROVE TakesOver(r, Q, used[r])
<1> DEFINE b == used[r]
           ballots == { reply[r][s].accepted : s \in Q }
           holders == { s \in Q : reply[r][s].accepted = Most(ballots) }
<1>1. r \in group.replicas /\ AreEnough(r, Q) BY Others DEF Structure, Rejoin
<1>2. HasPromises(r, Q, b)
  BY <1>1 DEF Structure, Durable, NodesOK, ClaimedOnce, Rejoin, HasPromises, AreEnough, Proposals
<1>3. Q \subseteq group.replicas /\ Q \subseteq Node BY <1>1, Types DEF AreEnough, IsBlocking
<1>4. Most(ballots) = FoundBallot(r, Q)
  <2>1. PICK t \in Q : FoundBallot(r, Q) = reply[r][t].accepted /\ \A s \in Q : Older(reply[r][s], reply[r][t])
    BY <1>1, Newest DEF AreEnough
  <2>2. ballots \subseteq Nat /\ FoundBallot(r, Q) \in ballots /\ \A y \in ballots : y <= FoundBallot(r, Q)
    BY <1>3, <2>1, ReplyTypes DEF Older
  <2> HIDE DEF ballots
  <2> QED BY <2>2, MostIsTheMaximum
<1>5. TakenOverAt(r, b, Q) = IF Most(ballots) = 0 \/ Cardinality(holders) >= group.writeQuorum THEN Most(ballots) ELSE b
  BY Zenon DEF TakenOverAt
<1> HIDE DEF ballots
<1>6. /\ Cardinality(holders) >= group.writeQuorum => holders \in WriteQuorums
      /\ \A s \in holders : reply[r][s].accepted = Most(ballots)
  BY <1>3, Zenon DEF WriteQuorums
<1> HIDE DEF holders
<1>7. FoundBallot(r, Q) # b /\ IsHead(Found(r, Q)) /\ IsBallot(b) BY <1>2, Finding DEF IsHeadOf, HasPromises, IsBallot
<1>8. /\ promised'[r] = b /\ b > promised[r] /\ head'[r] = Found(r, Q) /\ ~Behind(r)' /\ reply' = reply
      /\ accepted'[r] = TakenOverAt(r, b, Q)
  BY DEF Structure, Durable, NodesOK, Rejoin, Behind
<1>9. IF TakenOverAt(r, b, Q) = b THEN Adds(b, Found(r, Q)) ELSE proposed' = proposed
  BY <1>7, Adding DEF Rejoin, Adds, Proposals
<1> QED BY <1>1, <1>2, <1>4, <1>5, <1>6, <1>7, <1>8, <1>9 DEF TakesOver

LEMMA AmongAllReports == ASSUME NEW r \in Node, NEW q \in DOMAIN reads, NEW m \in ReportsBy(r, q) PROVE m \in AllReports
<1> DEFINE Of(p) == UNION { ReportsBy(s, p) : s \in Node }
<1>1. m \in Of(q) /\ AllReports = UNION { Of(p) : p \in DOMAIN reads } BY Zenon DEF AllReports
<1> HIDE DEF Of
<1> QED BY <1>1, Zenon

(* Back takes a promise b and a generation g that are at least those of enough empty replicas. *)
TakesFloor(n, q, Q, b, g) ==
    /\ AreEnough(n, Q) /\ q \in DOMAIN reads
    /\ promised' = [promised EXCEPT ![n] = b] /\ head' = [head EXCEPT ![n] = Vacant(g)]
    /\ \A s \in Q : \E m \in ReportsBy(s, q) : m.accepted = None /\ m.promised <= b /\ m.generation <= g

LEMMA BackTakesFloor ==
    ASSUME Structure, NEW n \in Node, NEW q, NEW counted, Back(n, q, counted)
    PROVE  \E Q \in SUBSET group.replicas, b \in Nat, g \in Nat : TakesFloor(n, q, Q, b, g)
<1> DEFINE Q == counted \cap (group.replicas \ {n})
           S == ReportsOfOthers(n, q, counted)
           ballots == { report.promised : report \in S }
           generations == { report.generation : report \in S }
<1>1. n \in group.replicas /\ q \in DOMAIN reads BY DEF Structure, Durable, BehindIsEmpty, GatheringsOK, Behind, Back
<1>2. /\ q \in DOMAIN reads /\ Q \subseteq DOMAIN reads[q] /\ Cardinality(Q) >= EnoughOthers
      /\ \A m \in S : m.accepted = 0
      /\ promised' = [promised EXCEPT ![n] = Most(ballots)]
      /\ head' = [head EXCEPT ![n] = Vacant(Most(generations))]
  BY <1>1 DEF Back
<1> HIDE DEF ballots, generations
<1>3. AreEnough(n, Q) BY <1>1, <1>2, Q \subseteq group.replicas \ {n}, Others DEF Structure
<1>4. \A s \in Q : s \in Node /\ ReportsBy(s, q) = reads[q][s] /\ reads[q][s] # {}
  BY <1>2 DEF Structure, GroupOK, ReadsOK, ReportsBy, Reports
<1>5. (\A s \in Q : \E m \in ReportsBy(s, q) : m \in S) /\ \A m \in S : \E s \in Node : m \in ReportsBy(s, q)
  BY <1>4 DEF ReportsOfOthers
<1>6. S \in SUBSET AllReports BY <1>1, <1>5, AmongAllReports
<1>7. IsFiniteSet(S) /\ S # {} BY <1>3, <1>5, <1>6, FS_Subset DEF Structure, ReportsOK, AreEnough, IsBlocking
<1>8. \A m \in S : m.promised \in Nat /\ m.generation \in Nat BY <1>2, <1>5 DEF Structure, ReportsOK
<1>9. Most(ballots) \in Nat /\ \A m \in S : m.promised <= Most(ballots)
  BY <1>7, <1>8, MostOfField, Zenon DEF ballots
<1>10. Most(generations) \in Nat /\ \A m \in S : m.generation <= Most(generations)
  BY <1>7, <1>8, MostOfField, Zenon DEF generations
<1>11. TakesFloor(n, q, Q, Most(ballots), Most(generations)) BY <1>2, <1>3, <1>5, <1>9, <1>10 DEF TakesFloor
<1> QED BY <1>9, <1>10, <1>11

(* Collect takes a promise b that is at least that of one clearance of each replica. *)
TakesPromises(r, q, b) ==
    /\ promised' = [promised EXCEPT ![r] = b] /\ b >= promised[r]
    /\ \A s \in group.replicas : \E m \in ReportsBy(s, q) : m \in Clearances(s, q, accepted[r]) /\ m.promised <= b

LEMMA CollectTakesPromises ==
    ASSUME Structure, NEW r \in Node, NEW q, Collect(r, q, accepted[r], group.replicas)
    PROVE  \E b \in Nat : TakesPromises(r, q, b)
<1> DEFINE t == accepted[r]
           f == [s \in group.replicas |-> ClearedAt(s, q, t)]
           S == {promised[r]} \cup { ClearedAt(s, q, t) : s \in group.replicas }
<1>1. ASSUME NEW s \in group.replicas
      PROVE  f[s] \in Nat /\ \E m \in ReportsBy(s, q) : m \in Clearances(s, q, t) /\ m.promised = f[s]
  <2> DEFINE ballots == { m.promised : m \in Clearances(s, q, t) }
  <2>1. q \in DOMAIN reads /\ s \in DOMAIN reads[q] /\ Clearances(s, q, t) # {} BY DEF Collect
  <2>2. Clearances(s, q, t) \subseteq ReportsBy(s, q) BY <2>1 DEF Clearances, ReportsBy, Reports
  <2>3. ballots \subseteq Nat /\ ballots # {} BY <2>1, <2>2 DEF Structure, GroupOK, ReportsOK
  <2>4. \E low \in ballots : \A other \in ballots : low <= other BY <2>3, Least, Zenon
  <2>5. ClearedAt(s, q, t) \in ballots BY <2>4, Zenon DEF ClearedAt
  <2> QED BY <2>2, <2>3, <2>5
<1>2. promised' = [promised EXCEPT ![r] = Most(S)] BY Zenon DEF Collect
<1>3. \A b : b \in S <=> b = promised[r] \/ \E s \in group.replicas : b = f[s] OBVIOUS
<1> HIDE DEF f, S
<1>4. IsFiniteSet(group.replicas) /\ group.replicas # {} /\ promised[r] \in Nat BY Sizes, Types DEF GroupOK
<1>5. PICK top \in group.replicas : \A s \in group.replicas : f[s] <= f[top] BY <1>1, <1>4, Maximum, Zenon
<1>6. S \subseteq Nat /\ Max(promised[r], f[top]) \in S /\ \A b \in S : b <= Max(promised[r], f[top])
  BY <1>1, <1>3, <1>4, <1>5 DEF Max
<1>7. Most(S) \in Nat /\ \A b \in S : b <= Most(S) BY <1>6, MostIsTheMaximum
<1> QED BY <1>1, <1>2, <1>3, <1>7 DEF TakesPromises

LEMMA Passing == ASSUME Structure, NEW k \in Nat PROVE NewestTombstone(k) \in (0..k) \cap ({None} \cup Proposals)
<1> DEFINE S == {0} \cup { b \in DOMAIN proposed : b <= k /\ proposed[b].head.versions = <<>> }
<1>1. S \subseteq 0..k /\ S \subseteq {0} \cup Proposals /\ S # {} BY Types DEF Proposals
<1>2. NewestTombstone(k) = Most(S) BY Zenon DEF NewestTombstone
<1> HIDE DEF S
<1>3. \E x \in S : \A y \in S : y <= x BY <1>1, BoundedMaximum, Zenon
<1>4. Most(S) \in S BY <1>3, Zenon DEF Most
<1> QED BY <1>1, <1>2, <1>4

-----------------------------------------------------------------------------
(* The effects that any step can have. *)

(* Kinds of steps, as one node sees them. *)
Loses(n) == disk'[n].generation # disk[n].generation
Returns(n) == Behind(n) /\ ~Behind(n)'
Rejoins(r) == \E counted \in SUBSET Node : Rejoin(r, used[r], counted)
GoesBack(n) == \E q, counted : Back(n, q, counted)

ProposalsGrow == group' = group /\ \A b \in Proposals : b \in Proposals' /\ proposed'[b] = proposed[b]

KeepsDisk(r) == ~Loses(r) /\ (Behind(r)' <=> Behind(r))
Stays(r) == KeepsDisk(r) /\ accepted'[r] = accepted[r] /\ head'[r].generation >= head[r].generation
Accepts(r) == KeepsDisk(r) /\ ~Behind(r) /\ accepted'[r] # None /\ accepted'[r] >= promised[r]

AcceptorsMove ==
    \A r \in Node :
        /\ Stays(r) \/ Accepts(r) \/ Forgets(r) \/ Loses(r) \/ Returns(r) \/ Rejoins(r)
        /\ IF Loses(r) THEN promised'[r] = None ELSE promised'[r] >= promised[r]

DisksMove ==
    \A n \in Node :
        /\ disk'[n].epoch >= disk[n].epoch
        /\ BeginsToGather(n) => Behind(n) /\ FencedByAll(n) /\ KeepsDisk(n)
        /\ Returns(n) => FencedByAll(n) /\ (Rejoins(n) \/ GoesBack(n))
        /\ \A q \in disk'[n].gatherings :
               ~Loses(n) /\ (q \in disk[n].gatherings \/ (BeginsToGather(n) /\ q \in DOMAIN reads' \ DOMAIN reads))
        /\ IF Loses(n)
           THEN /\ n \in group.replicas => Behind(n)'
                /\ disk'[n].fencedBy = {} /\ \A s \in Node : reply'[n][s] = NoReply
           ELSE /\ Behind(n)' => Behind(n)
                /\ FencedByAll(n) => FencedByAll(n)'
                /\ \A c \in disk'[n].fencedBy : c \in disk[n].fencedBy \/ reply'[c][n] = NoReply

(* A new reply is the state of a voting replica.  If that holds nothing, it has made a new *)
(* promise.                                                                                *)
MayAnswer(r) ==
    /\ r \in group.replicas /\ ~Behind(r) /\ KeepsDisk(r)
    /\ accepted'[r] = None => accepted[r] = None /\ promised'[r] > promised[r] /\ head'[r] = head[r]

RepliesMove ==
    /\ RepliesExist'
    /\ \A c, r \in Node : \/ reply'[c][r] = reply[c][r]
                          \/ reply'[c][r] = NoReply
                          \/ reply'[c][r] = StateOf(r)' /\ MayAnswer(r) /\ ~IsUnfenced(c)

(* A new report is the state of a voting replica. *)
MayReport(r) == r \in group.replicas /\ ~Behind(r) /\ accepted'[r] = accepted[r]

ReadsMove ==
    /\ ReadsOK' /\ IsFiniteSet(AllReports') /\ DOMAIN reads \subseteq DOMAIN reads'
    /\ \A r \in Node, q \in DOMAIN reads' : \A m \in ReportsBy(r, q)' :
           \/ q \in DOMAIN reads /\ m \in ReportsBy(r, q)
           \/ m = ReportOf(r) /\ MayReport(r)

Effects == Durable' /\ ProposalsGrow /\ AcceptorsMove /\ DisksMove /\ RepliesMove /\ ReadsMove

LEMMA Untouched ==
    ASSUME Structure
    PROVE  /\ disk' = disk => DisksMove
           /\ reply' = reply => RepliesMove
           /\ group' = group /\ reads' = reads => ReadsMove
<1>1. disk' = disk => DisksMove
  BY DEF Structure, Durable, NodesOK, DisksMove, BeginsToGather, Returns, Loses, Behind, FencedByAll
<1>2. reply' = reply => RepliesMove BY DEF Structure, RepliesMove, RepliesExist
<1>3. ASSUME group' = group, reads' = reads PROVE ReadsMove
  <2>1. \A r, q : ReportsBy(r, q)' = ReportsBy(r, q) BY <1>3 DEF ReportsBy, Reports
  <2>2. AllReports' = AllReports BY <1>3, <2>1 DEF AllReports
  <2> QED BY <1>3, <2>1, <2>2 DEF Structure, ReadsMove, ReadsOK, ReportsOK
<1> QED BY <1>1, <1>2, <1>3

LEMMA Replying ==
    ASSUME Structure, NEW r \in Node, NEW b \in Nat \ {0}, MayAnswer(r), reply' = Replied(r, b, StateOf(r)')
    PROVE  RepliesMove
<1>1. \A c \in Node : b <= used[c] => ~IsUnfenced(c) BY DEF Structure, Durable, BehindIsEmpty, IsUnfenced
<1> QED BY <1>1 DEF Structure, RepliesMove, RepliesExist, Replied

LEMMA Reporting == ASSUME Structure, NEW r \in Node, NEW q, Report(r, q) PROVE ReadsMove
<1>1. /\ DOMAIN reads' = {q} \cup DOMAIN reads
      /\ \A p \in DOMAIN reads : p # q => reads'[p] = reads[p]
      /\ DOMAIN reads'[q] = {r} \cup DOMAIN Reports(q)
      /\ reads'[q][r] = ReportsBy(r, q) \cup {ReportOf(r)}
      /\ \A s \in DOMAIN Reports(q) : s # r => reads'[q][s] = Reports(q)[s]
  BY Overwriting DEF Report
<1>2. MayReport(r) /\ group' = group BY DEF Report, MayVote, MayReport, Behind
<1>3. ReadsOK' BY <1>1, <1>2 DEF Structure, ReadsOK, Reports, MayReport
<1>4. \A s \in Node, p \in DOMAIN reads' : \A m \in ReportsBy(s, p)' :
          IF m \in ReportsBy(s, p) THEN p \in DOMAIN reads ELSE s = r /\ m = ReportOf(r)
  BY <1>1 DEF ReportsBy, Reports
<1>5. AllReports' \in SUBSET (AllReports \cup {ReportOf(r)}) BY <1>4 DEF AllReports
<1>6. IsFiniteSet(AllReports \cup {ReportOf(r)}) BY FS_AddElement DEF Structure, ReportsOK
<1>7. IsFiniteSet(AllReports') BY <1>5, <1>6, FS_Subset
<1> QED BY <1>1, <1>2, <1>3, <1>4, <1>7 DEF ReadsMove

LEMMA Gathering == ASSUME Structure, NEW n \in Node, NEW q, Gather(n, q) PROVE ReadsMove
<1>1. /\ DOMAIN reads' = {q} \cup DOMAIN reads /\ DOMAIN reads'[q] = {} /\ group' = group
      /\ \A p \in DOMAIN reads : reads'[p] = reads[p]
  BY Overwriting DEF Gather
<1>2. \A s \in Node, p \in DOMAIN reads' : \A m \in ReportsBy(s, p)' : p \in DOMAIN reads /\ m \in ReportsBy(s, p)
  BY <1>1 DEF ReportsBy, Reports
<1>3. AllReports' \in SUBSET AllReports BY <1>2 DEF AllReports
<1>4. IsFiniteSet(AllReports') BY <1>3, FS_Subset DEF Structure, ReportsOK
<1> QED BY <1>1, <1>2, <1>4 DEF Structure, ReadsMove, ReadsOK

(* The step changes the durable state of node n alone, and leaves it in order. *)
ChangesNode(n) ==
    /\ NodesOK' /\ group' = group
    /\ \A r \in Node \ {n} : /\ promised'[r] = promised[r] /\ accepted'[r] = accepted[r] /\ head'[r] = head[r]
                             /\ used'[r] = used[r] /\ disk'[r] = disk[r]
    /\ accepted'[n] <= promised'[n]
    /\ IF Loses(n) THEN promised'[n] = None /\ disk'[n].generation > 1 ELSE promised'[n] >= promised[n]
    /\ used'[n] = used[n] \/ used'[n] = None \/ used'[n] >= BallotBase \/ used'[n] \in Proposals'
    /\ Behind(n)' => /\ n \in group.replicas /\ disk'[n].generation > 1 /\ promised'[n] = None
                     /\ FencedByAll(n)' \/ used'[n] = None
    /\ \/ KeepsDisk(n) /\ accepted'[n] = accepted[n] /\ head'[n] = head[n]
       \/ /\ IsHeadOf(accepted[n], head[n])'
          /\ Stays(n) \/ Accepts(n) \/ Forgets(n) \/ Loses(n) \/ Returns(n) \/ Rejoins(n)

LEMMA OneNode ==
    ASSUME Structure, NEW n \in Node, ChangesNode(n), DisksMove, RepliesMove, ReadsMove,
           proposed' = proposed \/ \E b, h : Adds(b, h) /\ (b >= BallotBase \/ (b = n /\ promised'[n] # None))
    PROVE  Effects
<1> USE DEF Structure, Durable, ChangesNode
<1>1. ProposalsGrow /\ ProposalsOK' BY DEF ProposalsGrow, ProposalsOK, Adds, Proposals, IsBallot
<1>2. \A c \in Node : c \in Proposals' => c \in Proposals \/ (c = n /\ promised'[n] # 0) BY Numbers DEF Adds, Proposals
<1>3. ClaimedOnce' BY <1>1, <1>2 DEF ClaimedOnce, ProposalsGrow, Loses, NodesOK
<1>4. AcceptorsOK' BY <1>1 DEF AcceptorsOK, ProposalsGrow, IsHeadOf
<1>5. BehindIsEmpty' BY DEF BehindIsEmpty, Behind, FencedByAll
<1>6. AcceptorsMove BY Types DEF AcceptorsMove, Stays, KeepsDisk, Loses, Behind
<1> QED BY <1>1, <1>3, <1>4, <1>5, <1>6 DEF Effects

-----------------------------------------------------------------------------
(* The actions, one by one. *)

(* What each case below needs to know about the node that takes the step. *)
IsInOrder(n) ==
    /\ NodesOK /\ BallotBase \in Nat /\ accepted[n] <= promised[n] /\ head[n].generation \in Nat
    /\ Behind(n) => /\ n \in group.replicas /\ disk[n].generation > 1 /\ promised[n] = None
                    /\ FencedByAll(n) \/ used[n] = None

LEMMA InOrder == ASSUME Structure, NEW n \in Node PROVE IsInOrder(n)
BY Types DEF Structure, Durable, BehindIsEmpty, IsInOrder

LEMMA Volatile ==
    ASSUME Structure, UNCHANGED <<group, promised, accepted, head, used, proposed, disk>>, RepliesMove, ReadsMove
    PROVE  Effects
<1>1. PICK n \in Node : IsInOrder(n) BY InOrder DEF Structure, GroupOK
<1>2. ChangesNode(n) BY <1>1 DEF IsInOrder, ChangesNode, NodesOK, KeepsDisk, Loses, Behind, FencedByAll
<1> QED BY <1>2, OneNode, Untouched

LEMMA RegisterActions == ASSUME Structure, Next PROVE Effects
<1> USE DEF IsInOrder, NodesOK, KeepsDisk, Loses, Behind, FencedByAll, MayVote, Max
<1>1. ASSUME NEW c \in Node, NEW b \in Nat, Prepare(c, b) PROVE Effects
  <2>1. ChangesNode(c) BY <1>1, InOrder DEF Prepare, ChangesNode, Claiming
  <2> QED BY <1>1, <2>1, OneNode, Untouched DEF Prepare
<1>2. ASSUME NEW c \in Node, NEW next \in Nat, NEW change, Claim(c, c, next, change) PROVE Effects
  <2>1. Adds(c, Apply(change, NoHead)) BY <1>2, ClaimAdds
  <2>2. c \in group.replicas /\ c \in 1..(BallotBase - 1) /\ IsInOrder(c)
    BY <1>2, Numbers, InOrder DEF Claim, Structure, GroupOK
  <2>3. next = 0 \/ next >= BallotBase BY <1>2, <2>2, RoundZero DEF Claim
  <2>4. ChangesNode(c) BY <1>2, <2>1, <2>2, <2>3 DEF Claim, ChangesNode, Accepts, Adds, IsHeadOf
  <2>5. reply' = [reply EXCEPT ![c][c] = StateOf(c)'] /\ MayAnswer(c) /\ ~IsUnfenced(c) /\ promised'[c] # 0
    BY <1>2, <2>2 DEF Claim, StateOf, MayAnswer, IsUnfenced
  <2>6. RepliesMove BY <2>5 DEF Structure, RepliesMove, RepliesExist
  <2> QED BY <1>2, <2>1, <2>4, <2>5, <2>6, OneNode, Untouched DEF Claim
<1>3. ASSUME NEW c \in Node, NEW next \in Nat, NEW Q, NEW change, Propose(c, used[c], next, Q, change) PROVE Effects
  <2>1. Adds(used[c], Apply(change, Found(c, Q))) /\ used[c] >= BallotBase BY <1>3, ProposeAdds DEF HasPromises
  <2>2. ChangesNode(c) BY <1>3, <2>1, InOrder DEF Propose, ChangesNode
  <2> QED BY <1>3, <2>1, <2>2, OneNode, Untouched DEF Propose
<1>4. ASSUME NEW r \in Node, NEW b \in Nat, Promise(r, b) PROVE Effects
  <2>1. ChangesNode(r) BY <1>4, InOrder DEF Promise, ChangesNode
  <2>2. reply' = Replied(r, b, StateOf(r)') /\ MayAnswer(r) /\ b # 0 BY <1>4, InOrder DEF Promise, StateOf, MayAnswer
  <2> QED BY <1>4, <2>1, <2>2, Replying, OneNode, Untouched DEF Promise
<1>5. \A b \in DOMAIN proposed : b \in Nat \ {0} /\ proposed[b].next \in Nat /\ IsHead(proposed[b].head)
  BY Types DEF Structure, Durable, ProposalsOK, Proposals
<1>6. ASSUME NEW r \in Node, NEW b \in DOMAIN proposed, Accept(r, b) PROVE Effects
  <2>1. ChangesNode(r) BY <1>5, <1>6, InOrder DEF Accept, ChangesNode, Accepts, IsHeadOf, Proposals
  <2>2. reply' = Replied(r, b, StateOf(r)') /\ MayAnswer(r) BY <1>5, <1>6, InOrder DEF Accept, StateOf, MayAnswer
  <2> QED BY <1>5, <1>6, <2>1, <2>2, Replying, OneNode, Untouched DEF Accept
<1>7. ASSUME NEW r \in Node, NEW b \in DOMAIN proposed, Adopt(r, b) PROVE Effects
  <2>1. ChangesNode(r) BY <1>5, <1>7, InOrder DEF Adopt, ChangesNode, Accepts, IsHeadOf, Proposals
  <2> QED BY <1>7, <2>1, OneNode, Untouched DEF Adopt
<1>8. ASSUME NEW r \in Node, NEW q, Report(r, q) PROVE Effects
  <2>1. ReadsMove BY <1>8, Reporting
  <2> QED BY <1>8, <2>1, Volatile, Untouched DEF Report
<1>9. ASSUME NEW n \in Node, Restart(n) PROVE Effects
  <2>1. RepliesMove BY <1>9 DEF Restart, Structure, RepliesMove, RepliesExist
  <2> QED BY <1>9, <2>1, Volatile, Untouched DEF Restart
<1>10. CASE UNCHANGED vars BY <1>10, Volatile, Untouched DEF vars
<1> QED BY <1>1, <1>2, <1>3, <1>4, <1>6, <1>7, <1>8, <1>9, <1>10 DEF Next, Ballot, Acknowledge, Refuse, Read

LEMMA HealingActions == ASSUME Structure, [HealingNext]_vars PROVE Effects
<1> USE DEF IsInOrder, NodesOK, KeepsDisk, Loses, Returns, BeginsToGather, Behind, FencedByAll, MayVote
<1>1. \A g \in Nat : IsHeadOf(0, Vacant(g))' /\ Vacant(g).generation = g BY VacantHeads DEF IsHeadOf
<1>2. ASSUME NEW r \in Node, NEW q \in DOMAIN reads, Collect(r, q, accepted[r], group.replicas) PROVE Effects
  <2>1. PICK b \in Nat : promised' = [promised EXCEPT ![r] = b] /\ b >= promised[r]
    BY <1>2, CollectTakesPromises DEF TakesPromises
  <2>2. /\ Forgets(r) /\ ~Behind(r) /\ UNCHANGED <<group, used, proposed, reply, reads, disk>>
        /\ accepted' = [accepted EXCEPT ![r] = 0] /\ head' = [head EXCEPT ![r] = Vacant(head[r].generation)]
    BY <1>2, Zenon DEF Collect, Forgets
  <2>3. ChangesNode(r) BY <1>1, <2>1, <2>2, InOrder DEF ChangesNode
  <2> QED BY <2>2, <2>3, OneNode, Untouched
<1>3. ASSUME NEW r \in Node, NEW b \in Nat, NEW g \in Nat, Floor(r, b, g) PROVE Effects
  <2>1. ChangesNode(r) BY <1>1, <1>3, InOrder DEF Floor, ChangesNode, Stays
  <2> QED BY <1>3, <2>1, OneNode, Untouched DEF Floor
<1>4. ASSUME NEW n \in Node, Lose(n) PROVE Effects
  <2> DEFINE new == [generation |-> disk[n].generation + 1, behind |-> n \in group.replicas, fencedBy |-> {},
                     epoch |-> disk[n].epoch, gatherings |-> {}]
  <2>1. disk' = [disk EXCEPT ![n] = new] BY <1>4, InOrder DEF Lose
  <2>2. /\ promised' = [promised EXCEPT ![n] = 0] /\ accepted' = [accepted EXCEPT ![n] = 0]
        /\ head' = [head EXCEPT ![n] = NoHead] /\ used' = [used EXCEPT ![n] = 0] /\ UNCHANGED <<group, proposed, reads>>
    BY <1>4 DEF Lose
  <2>3. ChangesNode(n) BY <1>1, <2>1, <2>2, VacantHeads, InOrder DEF ChangesNode
  <2>4. RepliesMove /\ \A s \in Node : reply'[n][s] = NoReply BY <1>4 DEF Lose, Structure, RepliesMove, RepliesExist
  <2>5. DisksMove BY <2>1, <2>4, InOrder DEF DisksMove
  <2> QED BY <2>2, <2>3, <2>4, <2>5, OneNode, Untouched
<1>5. ASSUME NEW n \in Node, NEW c \in Node, FenceDisk(c, n) PROVE Effects
  <2>1. FencedByAll(n) => disk[n].fencedBy \cup {c} = disk[n].fencedBy BY <1>5 DEF FenceDisk
  <2>2. ChangesNode(n) BY <1>5, <2>1, InOrder DEF FenceDisk, ChangesNode
  <2>3. RepliesMove BY <1>5 DEF FenceDisk, Structure, RepliesMove, RepliesExist
  <2>4. DisksMove BY <1>5, <2>1 DEF FenceDisk, Structure, Durable, RepliesExist, DisksMove
  <2> QED BY <1>5, <2>2, <2>3, <2>4, OneNode, Untouched DEF FenceDisk
<1>6. ASSUME NEW r \in Node, NEW Q \in SUBSET Node, Rejoin(r, used[r], Q) PROVE Effects
  <2>1. TakesOver(r, Q, used[r]) /\ Rejoins(r) BY <1>6, RejoinTakesOver DEF Rejoins
  <2>2. FoundBallot(r, Q) \in 0..(used[r] - 1) /\ IsHeadOf(FoundBallot(r, Q), Found(r, Q))
    BY <2>1, Finding DEF TakesOver
  <2>3. /\ accepted'[r] \in 0..used[r] /\ IsHeadOf(accepted[r], head[r])'
        /\ proposed' = proposed \/ (Adds(used[r], Found(r, Q)) /\ used[r] >= BallotBase)
    BY <2>1, <2>2 DEF TakesOver, HasPromises, Adds, IsHeadOf, Proposals
  <2>4. ChangesNode(r) BY <1>6, <2>1, <2>3, InOrder DEF Rejoin, ChangesNode
  <2>5. DisksMove BY <1>6, <2>1 DEF Rejoin, Structure, Durable, DisksMove
  <2> QED BY <1>6, <2>3, <2>4, <2>5, OneNode, Untouched DEF Rejoin
<1>7. ASSUME NEW n \in Node, NEW q \in Nat, Gather(n, q) PROVE Effects
  <2>1. ChangesNode(n) BY <1>7, InOrder DEF Gather, ChangesNode
  <2>2. DisksMove BY <1>7, Overwriting DEF Gather, Structure, Durable, DisksMove
  <2>3. ReadsMove BY <1>7, Gathering
  <2> QED BY <1>7, <2>1, <2>2, <2>3, OneNode, Untouched DEF Gather
<1>8. ASSUME NEW n \in Node, NEW q, NEW counted, Back(n, q, counted) PROVE Effects
  <2>1. PICK b \in Nat, g \in Nat : promised' = [promised EXCEPT ![n] = b] /\ head' = [head EXCEPT ![n] = Vacant(g)]
    BY <1>8, BackTakesFloor DEF TakesFloor
  <2>2. /\ GoesBack(n) /\ Behind(n) /\ FencedByAll(n) /\ disk' = [disk EXCEPT ![n].behind = FALSE]
        /\ UNCHANGED <<group, accepted, used, proposed, reply, reads>>
    BY <1>8, Zenon DEF Back, GoesBack
  <2>3. ChangesNode(n) BY <1>1, <2>1, <2>2, InOrder DEF ChangesNode
  <2>4. DisksMove BY <2>2 DEF Structure, Durable, DisksMove
  <2> QED BY <2>2, <2>3, <2>4, OneNode, Untouched
<1>9. CASE UNCHANGED vars BY <1>9, Volatile, Untouched DEF vars
<1> QED BY <1>2, <1>3, <1>4, <1>5, <1>6, <1>7, <1>8, <1>9, RegisterActions, Numbers
        DEF HealingNext, Ballot, ReadId, SlotFloor

-----------------------------------------------------------------------------
LEMMA FencedIsSilent ==
    ASSUME Structure, NEW n \in Node, Behind(n), FencedByAll(n) PROVE \A c \in Node : reply[c][n] = NoReply
BY DEF Structure, FencesHold, FencedByAll

LEMMA StructureIsKept == ASSUME Structure, Effects PROVE Structure'
<1> USE DEF Structure, Effects, Durable
<1>1. GroupOK' /\ RepliesExist' /\ ReadsOK' BY DEF GroupOK, ProposalsGrow, RepliesMove, ReadsMove
<1>2. RepliesOK'
  <2> SUFFICES ASSUME NEW c \in Node, NEW r \in Node PROVE IsReplyOf(r, reply[c][r])' BY DEF RepliesOK, IsReplyOf
  <2>1. promised[r] \in Nat /\ promised'[r] \in Nat /\ accepted'[r] \in Nat BY DEF NodesOK
  <2>2. CASE reply'[c][r] = NoReply BY <2>1, <2>2, EmptyReply, VacantHeads DEF IsReplyOf, IsHeadOf
  <2>3. CASE reply'[c][r] = reply[c][r] /\ reply[c][r] # NoReply
    <3>1. IsReplyOf(r, reply[c][r]) BY DEF RepliesOK, IsReplyOf
    <3>2. ~Behind(r)' => ~Behind(r) /\ ~Loses(r) BY <2>3, <3>1, FencedIsSilent DEF DisksMove, Returns, IsReplyOf
    <3> QED BY <2>1, <2>3, <3>1, <3>2 DEF IsReplyOf, IsHeadOf, ProposalsGrow, AcceptorsMove
  <2>4. CASE reply'[c][r] = StateOf(r)' /\ MayAnswer(r)
    BY <2>1, <2>4 DEF IsReplyOf, StateOf, MayAnswer, AcceptorsOK, ProposalsGrow
  <2> QED BY <2>2, <2>3, <2>4 DEF RepliesMove
<1>3. FencesHold' BY DEF FencesHold, DisksMove, RepliesMove, MayAnswer, IsUnfenced
<1>4. \A r \in Node : disk[r].epoch \in Nat /\ disk'[r].epoch \in Nat /\ disk[r].epoch <= disk'[r].epoch
  BY DEF NodesOK, DisksMove
<1>5. ReportsOK' BY <1>4, Types, Passing DEF ReportsOK, ReadsMove, ReportOf
<1>6. GatheringsOK' BY DEF GatheringsOK, DisksMove, ReadsMove
<1> QED BY <1>1, <1>2, <1>3, <1>5, <1>6
=============================================================================
