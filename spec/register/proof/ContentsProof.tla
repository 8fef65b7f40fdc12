---------------------------- MODULE ContentsProof ---------------------------
(***************************************************************************)
(* A read returns the value of the last write, and a condition is decided  *)
(* on that value.  The theorems are at the end of this module, and hold    *)
(* for any number of nodes and operations, and for any write quorum.       *)
(***************************************************************************)
EXTENDS RegisterProof, RegisterContents

(* Like RegisterProof, this module and LinearProof do not expand Apply, Extended or Change.    *)
(* ChangesProof proves this assumption for the definitions of Heads and those of TracedHeads.  *)
ASSUME ApplyKeepsContents ==
    \A change \in Change, line \in Seq(Change \cup {Gap}) : \A h :
        IsHead(h) /\ Reflects(h, line) => Reflects(Apply(change, h), Extended(line, change, h))

USE DEF None, Typed

-----------------------------------------------------------------------------
(* Facts about one state. *)

LEMMA VacantReflectsGaps == ASSUME NEW g \in Nat PROVE Reflects(Vacant(g), OnlyGapsUpTo(g))
<1> DEFINE line == OnlyGapsUpTo(g)
<1>1. Len(line) = g /\ \A i \in 1..g : line[i] = Gap BY OnlyGaps DEF Gaps, OnlyGapsUpTo
<1> HIDE DEF line
<1>2. ~EndsWithPut(line) /\ \A i \in 1..Len(line) : Linear!FindsWhatItRequires(line, i)
  BY <1>1 DEF EndsWithPut, Linear!IsThere, Linear!FindsWhatItRequires, Gap, Plain
<1>3. "versions" \in DOMAIN Vacant(g) /\ Vacant(g).versions = <<>> /\ HidesNothing(Vacant(g))
  BY DEF Vacant, NoHead, HidesNothing, IsExtended
<1> QED BY <1>2, <1>3 DEF Reflects, line

LEMMA NoGaps == OnlyGapsUpTo(0) = <<>> /\ \A g : Gaps(g) = OnlyGapsUpTo(g)
BY DEF Gaps, OnlyGapsUpTo

(* There is no lowest ballot whose head is wrong. *)
LEMMA Reflecting == ASSUME Structure, Bookkeeping, HeadsAreDerived PROVE HeadsReflectWrites
<1> DEFINE Wrong == { b \in Proposals : ~Reflects(proposed[b].head, lineage[b]) }
<1>1. ASSUME NEW b, NEW line \in Lineages, NEW h, IsHead(h), Reflects(h, line), IsDerivedFrom(b, line, h)
      PROVE  Reflects(proposed[b].head, lineage[b])
  BY <1>1, ApplyKeepsContents DEF IsDerivedFrom, Lineages
<1>2. \A b \in Proposals : b \in Nat /\ lineage[b] \in Lineages /\ IsHead(proposed[b].head)
  BY Types, LineageTypes DEF Structure, Durable, ProposalsOK
<1>3. ASSUME NEW b \in Proposals, \A a \in Wrong : b <= a PROVE Reflects(proposed[b].head, lineage[b])
  <2>1. CASE \E a \in Proposals : a < b /\ IsDerivedFrom(b, lineage[a], proposed[a].head) BY <1>1, <1>2, <1>3, <2>1
  <2>2. CASE \E g \in Nat : IsDerivedFrom(b, OnlyGapsUpTo(g), Vacant(g))
    BY <1>1, <2>2, VacantReflectsGaps, VacantHeads, OnlyGaps, NoGaps
  <2> QED BY <2>1, <2>2 DEF HeadsAreDerived, IsDerived
<1>4. Wrong \subseteq Nat /\ \A b \in Wrong : ~\A a \in Wrong : b <= a BY <1>2, <1>3
<1>5. Wrong = {}
  <2> HIDE DEF Wrong
  <2> QED BY <1>4, Least, Zenon
<1>6. Reflects(NoHead, <<>>) BY VacantReflectsGaps, VacantHeads, NoGaps
<1> QED BY <1>5, <1>6 DEF HeadsReflectWrites, HeadAt, LineageAt

LEMMA PromisesFollow == Invariant /\ ContentsInvariant => ContentPromises
<1> HAVE Invariant /\ ContentsInvariant
<1> USE DEF Invariant, ContentsInvariant
<1>1. HeadsReflectWrites BY Reflecting
<1>2. ASSUME NEW b \in Proposals, proposed[b].head.versions = <<>> PROVE ~EndsWithPut(lineage[b])
  <2>1. Reflects(proposed[b].head, lineage[b]) BY <1>1, Types DEF HeadsReflectWrites, HeadAt, LineageAt
  <2> QED BY <1>2, <2>1 DEF Reflects, Current, NoVersion
<1> QED BY <1>1, <1>2 DEF ContentPromises, OnlyDeletionsAreForgotten, Bookkeeping, OnlyTombstonesAreCollected

(* The counted replicas include a voter for each ballot that was chosen when the read began. *)
LEMMA ReadIsCurrent ==
    ASSUME Invariant, NEW q \in DOMAIN reads, NEW Q, NEW b \in Proposals \cup {None}, Read(q, Q, b)
    PROVE  b \in ChosenBallots \cup {None} /\ \A v \in chosenBefore[q] : Includes(b, v)
<1> USE DEF Invariant
<1>1. Q \subseteq group.replicas /\ GroupOK BY DEF Read, Structure, ReadsOK
<1>2. Cardinality(Q) \in Nat /\ Cardinality(group.replicas) \in Nat BY <1>1, Sizes DEF GroupOK
<1>3. Q \in ReadQuorums /\ Q \in WriteQuorums
  BY <1>1, <1>2 DEF Read, ReadQuorums, WriteQuorums, ReadQuorum, Overlapping, Max, Min, GroupOK
<1>4. \A r \in Q : \E m \in ReportsBy(r, q) : m.accepted = b /\ m.epoch = disk[r].epoch BY DEF Read, ReportsBy, Reports
<1>5. \A r \in Q : HasVoted(r, b) BY <1>1, <1>4 DEF Bookkeeping, VotesAreRecorded, VotesAreRecordedOf
<1>6. b \in ChosenBallots \cup {0} BY <1>1, <1>3, <1>5, Choosing DEF HasVoted, ChosenBallots, ChosenByQuorums
<1>7. ASSUME NEW v \in chosenBefore[q] PROVE Includes(b, v)
  <2>1. v \in ChosenBallots /\ IsBlocking(Q) BY <1>1, <1>3, ReadQuorumsBlock DEF Bookkeeping, ReadsAreRecorded
  <2>2. PICK s \in Q : v \in votes[s] /\ v \in Proposals /\ ~IsDead(v) BY <2>1, ChosenMeans
  <2>3. v <= b \/ (b = 0 /\ \E line \in collected : IsPrefix(lineage[v], line))
    BY <1>1, <1>4, <2>2 DEF Coverage, ReportsCover, Covers, IsErased
  <2>4. v \in Nat /\ v > 0 BY <2>2, Types
  <2> QED BY <2>1, <2>3, <2>4, ChosenIsPast DEF Includes
<1> QED BY <1>6, <1>7

(* A ballot that is proposed after a higher one was chosen is dead, so it is never acknowledged. *)
LEMMA AcknowledgementIsCurrent ==
    ASSUME Invariant, InvocationsAreRecorded, NEW o \in DOMAIN invoked, NEW c \in Node, NEW Q, NEW b,
           b \notin invoked[o].proposals, Acknowledge(c, b, Q)
    PROVE  b \in ChosenBallots /\ \A v \in invoked[o].chosen : Includes(b, v)
<1> USE DEF Invariant
<1>1. b \in Proposals /\ Q \in WriteQuorums /\ Q \subseteq group.replicas /\ \A s \in Q : reply[c][s].accepted = b
  BY DEF Acknowledge, WriteQuorums, Proposals
<1>2. b \in Nat /\ b > 0 /\ IsBallot(b) /\ GroupOK BY <1>1, Types
<1>3. \A s \in Q : HasVoted(s, b) BY <1>1 DEF Bookkeeping, VotesAreRecorded, VotesAreRecordedOf
<1>4. b \in ChosenBallots BY <1>1, <1>2, <1>3, Choosing DEF HasVoted, ChosenBallots, ChosenByQuorums
<1>5. ASSUME NEW v \in invoked[o].chosen PROVE Includes(b, v)
  <2>1. v \in ChosenBallots /\ b \notin 1..v BY <1>2, <1>4, ChosenMeans DEF InvocationsAreRecorded
  <2>2. v \in Nat BY <2>1, Types DEF ChosenBallots
  <2> QED BY <1>1, <1>2, <2>1, <2>2, ChosenIsPast DEF Includes
<1> QED BY <1>4, <1>5

-----------------------------------------------------------------------------
(* Steps of the protocol, and steps in which it stutters. *)

LEMMA SafeStep == ASSUME Invariant, HealingNext, Record PROVE IsSafeStep /\ IsStep
BY HealingActions, StructureIsKept DEF Invariant, IsSafeStep, IsStep

(* What a coordinator finds is an earlier proposal, or a vacant head. *)
LEMMA FoundIsEarlier ==
    ASSUME IsStep, NEW c \in Node, NEW Q, NEW b, HasPromises(c, Q, b)
    PROVE  \/ \E a \in Proposals : a < b /\ FoundLineage(c, Q) = lineage[a] /\ Found(c, Q) = proposed[a].head
           \/ \E g \in Nat : FoundLineage(c, Q) = OnlyGapsUpTo(g) /\ Found(c, Q) = Vacant(g)
<1>1. FoundBallot(c, Q) \in 0..(b - 1) /\ IsHeadOf(FoundBallot(c, Q), Found(c, Q)) BY Finding DEF IsStep
<1>2. FoundLineage(c, Q) = IF FoundBallot(c, Q) = 0 THEN OnlyGapsUpTo(Found(c, Q).generation)
                           ELSE lineage[FoundBallot(c, Q)]
  BY DEF FoundLineage, OnlyGapsUpTo
<1> QED BY <1>1, <1>2 DEF IsHeadOf, IsHead, HasPromises

(* Nothing that the invariant has recorded is undone. *)
HistoryGrows ==
    /\ \A b \in Proposals : b \in Proposals' /\ lineage'[b] = lineage[b] /\ proposed'[b] = proposed[b]
    /\ ChosenBallots \subseteq ChosenBallots' /\ collected \subseteq collected'
    /\ \A b \in Nat : (IsBallot(b)' <=> IsBallot(b)) /\ (IsDead(b) => IsDead(b)')
    /\ \A q \in DOMAIN reads' : chosenBefore'[q] = IF q \in DOMAIN reads THEN chosenBefore[q] ELSE ChosenBallots

LEMMA Growing == ASSUME IsStep PROVE HistoryGrows
<1>1. ProposalsGrow BY DEF IsStep, Effects
<1> QED BY <1>1, LineagesGrow, ChosenStays, SameQuorums, StillDead, ReadsBegin DEF HistoryGrows, ProposalsGrow

LEMMA Resting ==
    ASSUME Invariant, UNCHANGED recordedVars
    PROVE  HistoryGrows /\ Proposals' = Proposals /\ ChosenBallots' = ChosenBallots /\ reads' = reads
<1>1. Structure /\ Structure' BY Stuttering DEF Invariant
<1> USE DEF recordedVars, allVars, vars, history
<1>2. /\ Proposals' = Proposals /\ WriteQuorums' = WriteQuorums /\ ReadQuorums' = ReadQuorums
      /\ \A r, q : ReportsBy(r, q)' = ReportsBy(r, q)
  BY DEF Proposals, WriteQuorums, ReadQuorums, ReadQuorum, Overlapping, ReportsBy, Reports
<1>3. \A b : Chosen(b)' <=> Chosen(b) BY <1>1, <1>2, Choosing, Afterwards DEF ChosenByQuorums, Structure
<1>4. ChosenBallots' = ChosenBallots BY <1>2, <1>3 DEF ChosenBallots
<1>5. \A n, R, b : Upholds(n, R, b)' <=> Upholds(n, R, b) BY <1>2 DEF Upholds, Behind
<1>6. \A r, b : IsBound(r, b)' <=> IsBound(r, b) BY <1>2, <1>5 DEF IsBound
<1>7. \A v : IsDead(v)' <=> IsDead(v) BY <1>2, <1>6 DEF IsDead
<1> QED BY <1>2, <1>4, <1>7 DEF HistoryGrows, IsBallot

LEMMA StillDerived == ASSUME HistoryGrows, NEW b \in Proposals, IsDerived(b) PROVE IsDerived(b)'
<1>1. \A a \in Proposals : a \in Proposals' /\ lineage'[a] = lineage[a] /\ proposed'[a] = proposed[a]
  BY DEF HistoryGrows
<1> QED BY <1>1 DEF IsDerived, IsDerivedFrom

LEMMA NewProposalIsDerived ==
    ASSUME IsStep, proposed' # proposed PROVE \E b : Proposals' = Proposals \cup {b} /\ IsDerived(b)'
<1>1. Structure /\ DOMAIN lineage = Proposals BY DEF IsStep, Bookkeeping, LineagesAreRecorded
<1>2. ASSUME NEW b, NEW line, NEW h, NEW newLine, NEW newHead, Adds(b, newHead), AddsLineage(newLine),
             \/ newLine = line /\ newHead = h
             \/ \E change \in Change : newLine = Extended(line, change, h) /\ newHead = Apply(change, h),
             \/ \E a \in Proposals : a < b /\ line = lineage[a] /\ h = proposed[a].head
             \/ \E g \in Nat : line = OnlyGapsUpTo(g) /\ h = Vacant(g)
      PROVE  Proposals' = Proposals \cup {b} /\ IsDerived(b)'
  <2>1. /\ Proposals' = Proposals \cup {b} /\ lineage'[b] = newLine /\ proposed'[b].head = newHead
        /\ \A a \in Proposals : lineage'[a] = lineage[a] /\ proposed'[a] = proposed[a]
    BY <1>1, <1>2, Filling DEF Adds, AddsLineage
  <2>2. IsDerivedFrom(b, line, h)' BY <1>2, <2>1 DEF IsDerivedFrom
  <2>3. ASSUME NEW g \in Nat, line = OnlyGapsUpTo(g), h = Vacant(g) PROVE g \in 0..Len(newLine)
    <3>1. line \in Lineages /\ Len(line) = g /\ IsHead(h) /\ h.generation = g BY <2>3, OnlyGaps, NoGaps, VacantHeads
    <3>2. newLine \in Lineages /\ IsPrefix(line, newLine) BY <1>2, <3>1, Extending, Lengths
    <3> QED BY <3>1, <3>2, Lengths DEF IsPrefix
  <2> QED BY <1>2, <2>1, <2>2, <2>3 DEF IsDerived
<1>3. ASSUME NEW c \in Node, NEW next \in Nat, NEW change \in Change,
             Claim(c, c, next, change), AddsLineage(Extended(<<>>, change, NoHead))
      PROVE  Proposals' = Proposals \cup {c} /\ IsDerived(c)'
  <2>1. Adds(c, Apply(change, NoHead)) BY <1>1, <1>3, ClaimAdds
  <2>2. \E g \in Nat : <<>> = OnlyGapsUpTo(g) /\ NoHead = Vacant(g) BY NoGaps, VacantHeads
  <2> QED BY <1>2, <1>3, <2>1, <2>2, Zenon
<1>4. ASSUME NEW c \in Node, NEW next \in Nat, NEW change \in Change, NEW Q, NEW b, b = used[c],
             Propose(c, b, next, Q, change), AddsLineage(Extended(FoundLineage(c, Q), change, Found(c, Q)))
      PROVE  Proposals' = Proposals \cup {b} /\ IsDerived(b)'
  <2>1. HasPromises(c, Q, b) /\ Adds(b, Apply(change, Found(c, Q))) BY <1>1, <1>4, ProposeAdds
  <2> QED BY <1>2, <1>4, <2>1, FoundIsEarlier
<1>5. ASSUME NEW c \in Node, NEW Q, NEW b, b = used[c], Rejoin(c, b, Q), AddsLineage(FoundLineage(c, Q))
      PROVE  Proposals' = Proposals \cup {b} /\ IsDerived(b)'
  <2>1. HasPromises(c, Q, b) /\ Adds(b, Found(c, Q)) BY <1>1, <1>5, RejoinTakesOver DEF TakesOver
  <2> QED BY <1>2, <1>5, <2>1, FoundIsEarlier
<1> QED BY <1>3, <1>4, <1>5 DEF IsStep, Record, RecordLineage, ProposesWith, Ballot

LEMMA Deciding == ASSUME Invariant, HeadsAreDerived, HealingNext, Record PROVE ChangesSeeTheLastWrite
<1>1. IsSafeStep /\ IsStep /\ Structure /\ Bookkeeping /\ Coverage BY SafeStep DEF Invariant
<1>2. SUFFICES ASSUME NEW c \in Node, NEW next \in Nat, NEW Q, NEW change, Propose(c, used[c], next, Q, change)
               PROVE  DecidesOnTheLastWrite(c, Q)
  BY DEF ChangesSeeTheLastWrite, Ballot
<1>3. reply' = reply BY <1>2 DEF Propose
<1>4. HasPromises(c, Q, used[c]) /\ Counts(c, Q, used[c]) BY <1>1, <1>2, <1>3, ProposeAdds DEF Counts
<1>5. \A a \in Proposals : Reflects(proposed[a].head, lineage[a])
  BY <1>1, Reflecting, Types DEF HeadsReflectWrites, HeadAt, LineageAt
<1>6. Reflects(Found(c, Q), FoundLineage(c, Q)) BY <1>1, <1>4, <1>5, FoundIsEarlier, VacantReflectsGaps
<1>7. ASSUME NEW v \in Proposals, v < used[c], ~IsDead(v)' PROVE IsPast(lineage[v], FoundLineage(c, Q))
  <2>1. v \in Nat /\ v > 0 /\ IsBallot(v) /\ ~IsDead(v) BY <1>1, <1>7, Types, StillDead
  <2>2. Covers(FoundBallot(c, Q), Found(c, Q).generation, used[c] - 1, v) BY <1>1, <1>4, <1>7, <2>1, NothingIsOverlooked
  <2>3. CASE FoundBallot(c, Q) = 0 BY <1>1, <1>4, <2>1, <2>2, <2>3, FoundLine DEF Covers, IsErased, IsPast
  <2>4. CASE FoundBallot(c, Q) \in Proposals /\ FoundLineage(c, Q) = lineage[FoundBallot(c, Q)]
    <3>1. v \in 1..FoundBallot(c, Q) BY <1>1, <2>1, <2>2, <2>4, Types DEF Covers
    <3> QED BY <1>1, <2>1, <2>4, <3>1 DEF Precedes, Coverage, NothingIsSkipped
  <2> QED BY <1>1, <1>4, <2>3, <2>4, FoundLine
<1> QED BY <1>6, <1>7 DEF DecidesOnTheLastWrite

-----------------------------------------------------------------------------
(* All steps, including those of clients. *)

IsProtocolStep == HealingNext /\ Record /\ UNCHANGED <<invoked, completed>>
IsRestingStep == UNCHANGED recordedVars /\ (ClientStep \/ UNCHANGED <<invoked, completed>>)

LEMMA KindsOfSteps == [WithClients(HealingNext)]_operationVars => IsProtocolStep \/ IsRestingStep
BY DEF WithClients, operationVars, IsProtocolStep, IsRestingStep, ClientStep, Invoke, Complete

LEMMA AnyStep == ASSUME Invariant, IsProtocolStep \/ IsRestingStep PROVE Invariant' /\ HistoryGrows
BY Induction, SafeStep, Growing, Resting DEF IsProtocolStep, IsRestingStep

LEMMA Invoking ==
    ASSUME NEW o, Invoke(o)
    PROVE  /\ DOMAIN invoked' = {o} \cup DOMAIN invoked /\ \A p \in DOMAIN invoked : invoked'[p] = invoked[p]
           /\ invoked'[o].chosen = ChosenBallots /\ invoked'[o].proposals = Proposals /\ completed' = completed
BY Adding DEF Invoke

LEMMA Completing ==
    ASSUME NEW o, NEW b, Complete(o, b)
    PROVE  /\ DOMAIN completed' = {o} \cup DOMAIN completed /\ \A p \in DOMAIN completed : completed'[p] = completed[p]
           /\ completed'[o] = b /\ o \in DOMAIN invoked \ DOMAIN completed /\ invoked' = invoked
BY Adding DEF Complete

LEMMA DerivationsAreKept ==
    ASSUME Invariant, IsFiniteSet(Proposals), HeadsAreDerived, IsProtocolStep \/ IsRestingStep
    PROVE  IsFiniteSet(Proposals') /\ HeadsAreDerived'
<1>1. \A b \in Proposals : IsDerived(b)' BY AnyStep, StillDerived DEF HeadsAreDerived
<1>2. CASE Proposals' = Proposals BY <1>1, <1>2 DEF HeadsAreDerived
<1>3. CASE IsStep /\ proposed' # proposed
  <2>1. PICK b : Proposals' = Proposals \cup {b} /\ IsDerived(b)' BY <1>3, NewProposalIsDerived
  <2> QED BY <1>1, <2>1, FS_AddElement DEF HeadsAreDerived
<1> QED BY <1>2, <1>3, SafeStep, Resting DEF IsProtocolStep, IsRestingStep, Proposals

LEMMA InvocationsStayRecorded ==
    ASSUME Invariant, InvocationsAreRecorded, IsProtocolStep \/ IsRestingStep PROVE InvocationsAreRecorded'
<1>1. HistoryGrows BY AnyStep
<1>2. SUFFICES ASSUME NEW o \in DOMAIN invoked', NEW v \in invoked'[o].chosen
               PROVE  /\ v \in ChosenBallots
                      /\ \A b \in 1..v : IsBallot(b) /\ b \notin invoked'[o].proposals => IsDead(b)
                      /\ \A q \in DOMAIN reads : q \notin invoked'[o].reads => v \in chosenBefore[q]
  BY <1>1 DEF InvocationsAreRecorded, HistoryGrows
<1>3. CASE o \in DOMAIN invoked /\ invoked'[o] = invoked[o] BY <1>3 DEF InvocationsAreRecorded
<1>4. CASE Invoke(o)
  <2>1. v \in ChosenBallots /\ invoked'[o].proposals = Proposals /\ invoked'[o].reads = DOMAIN reads
    BY <1>4, Adding DEF Invoke
  <2> QED BY <2>1 DEF Invariant, Coverage, NothingIsSkipped, Precedes, ChosenBallots
<1> QED BY <1>3, <1>4, Invoking, Completing DEF IsProtocolStep, IsRestingStep, ClientStep

LEMMA ResponsesStayCurrent ==
    ASSUME Invariant, InvocationsAreRecorded, ResponsesAreCurrent, IsProtocolStep \/ IsRestingStep
    PROVE  ResponsesAreCurrent'
<1>1. HistoryGrows BY AnyStep
<1>2. \A o \in DOMAIN invoked : o \in DOMAIN invoked' /\ invoked'[o] = invoked[o]
  BY Invoking, Completing DEF IsProtocolStep, IsRestingStep, ClientStep
<1>3. \A b \in ChosenBallots \cup {0}, v \in ChosenBallots : Includes(b, v) => Includes(b, v)'
  BY <1>1 DEF HistoryGrows, Includes, IsPast, ChosenBallots
<1>4. \A o \in DOMAIN invoked : invoked[o].chosen \subseteq ChosenBallots BY DEF InvocationsAreRecorded
<1>5. SUFFICES ASSUME NEW o \in DOMAIN completed'
               PROVE  /\ o \in DOMAIN invoked /\ completed'[o] \in ChosenBallots \cup {0}
                      /\ \A v \in invoked[o].chosen : Includes(completed'[o], v)
  BY <1>1, <1>2, <1>3, <1>4 DEF ResponsesAreCurrent, HistoryGrows, Includes
<1>6. CASE o \in DOMAIN completed /\ completed'[o] = completed[o] BY <1>6 DEF ResponsesAreCurrent
<1>7. CASE \E b \in Proposals \cup {0} : Complete(o, b)
  <2>1. PICK b \in Proposals \cup {0} : Complete(o, b) /\ completed'[o] = b /\ o \in DOMAIN invoked BY <1>7, Completing
  <2>2. CASE \E c \in Node : \E Q : b \notin invoked[o].proposals /\ Acknowledge(c, b, Q)
    BY <2>1, <2>2, AcknowledgementIsCurrent
  <2>3. CASE \E q \in DOMAIN reads : \E Q : q \notin invoked[o].reads /\ Read(q, Q, b)
    BY <2>1, <2>3, ReadIsCurrent DEF InvocationsAreRecorded
  <2> QED BY <2>1, <2>2, <2>3 DEF Complete
<1> QED BY <1>6, <1>7, Invoking, Completing DEF IsProtocolStep, IsRestingStep, ClientStep

BothInvariants == Invariant /\ ContentsInvariant

LEMMA ContentsInitially == Init /\ EmptyHistory /\ NoOperations => BothInvariants
<1> HAVE Init /\ EmptyHistory /\ NoOperations
<1>1. Proposals = {} /\ DOMAIN invoked = {} /\ DOMAIN completed = {} BY DEF Init, InitWith, Proposals, NoOperations
<1> QED BY <1>1, Initially, FS_EmptySet
        DEF BothInvariants, ContentsInvariant, HeadsAreDerived, InvocationsAreRecorded, ResponsesAreCurrent

LEMMA ContentsInduction == BothInvariants /\ [WithClients(HealingNext)]_operationVars => BothInvariants'
BY KindsOfSteps, AnyStep, DerivationsAreKept, InvocationsStayRecorded, ResponsesStayCurrent
DEF BothInvariants, ContentsInvariant

LEMMA InvariantsHold == ClientHealingSpec => []BothInvariants
BY ContentsInitially, ContentsInduction, PTL DEF ClientHealingSpec

-----------------------------------------------------------------------------
(* Each behaviour of the protocol is one with idle clients.  Clients may then take their steps *)
(* between any two of its steps.                                                               *)
THEOREM ClientsForbidNoStep ==
    NoOperations /\ [][FALSE]_<<invoked, completed>> =>
        (RecordedSpec => ClientSpec) /\ (RecordedHealingSpec => ClientHealingSpec)
<1>1. [FALSE]_<<invoked, completed>> =>
          /\ [Next /\ Record]_recordedVars => [WithClients(Next)]_operationVars
          /\ [HealingNext /\ Record]_recordedVars => [WithClients(HealingNext)]_operationVars
  BY DEF WithClients, operationVars
<1> QED BY <1>1, PTL DEF RecordedSpec, ClientSpec, RecordedHealingSpec, ClientHealingSpec

(* A behaviour of Register is one of Healing that collects nothing. *)
LEMMA RegisterIsHealing == ClientSpec => ClientHealingSpec /\ []NothingIsCollected
<1>1. Init /\ EmptyHistory => NothingIsCollected BY DEF EmptyHistory, NothingIsCollected
<1>2. [WithClients(Next)]_operationVars => [WithClients(HealingNext)]_operationVars /\ [Next /\ Record]_recordedVars
  BY DEF WithClients, HealingNext, operationVars, ClientStep, Invoke, Complete
<1>3. BothInvariants /\ NothingIsCollected /\ [Next /\ Record]_recordedVars => NothingIsCollected'
  <2> SUFFICES ASSUME Invariant, Next, Record PROVE collected' = collected
    BY DEF BothInvariants, NothingIsCollected, recordedVars, allVars, history
  <2>1. accepted' = accepted \/ \E r \in Node, b \in Node \cup Proposals : accepted' = [accepted EXCEPT ![r] = b]
    <3>1. CASE \E c \in Node : \E next, change : Claim(c, c, next, change) BY <3>1 DEF Claim
    <3>2. CASE \E r \in Node, b \in DOMAIN proposed : Accept(r, b) \/ Adopt(r, b) BY <3>2 DEF Accept, Adopt, Proposals
    <3> QED BY <3>1, <3>2 DEF Next, Prepare, Propose, Acknowledge, Promise, Refuse, Report, Read, Restart, vars
  <2>2. IsStep BY SafeStep DEF HealingNext
  <2>3. \A r \in Node : ~Forgets(r) BY <2>1, <2>2, Emptying, Types, Numbers DEF Invariant, Structure, Durable, NodesOK
  <2>4. collected' = collected \cup { lineage[accepted[r]] : r \in { r \in Node : Forgets(r) } }
    BY DEF Record, RecordCollected
  <2> QED BY <2>3, <2>4, Zenon
<1> QED BY <1>1, <1>2, <1>3, InvariantsHold, PTL DEF ClientSpec, ClientHealingSpec

(* Every behaviour of Healing keeps the promises about contents. *)
THEOREM HealingKeepsTheContents == ClientHealingSpec => []ContentPromises /\ [][ChangesSeeTheLastWrite]_recordedVars
<1>1. BothInvariants => ContentPromises BY PromisesFollow DEF BothInvariants
<1>2. BothInvariants /\ [WithClients(HealingNext)]_operationVars => [ChangesSeeTheLastWrite]_recordedVars
  BY KindsOfSteps, Deciding DEF BothInvariants, ContentsInvariant, IsProtocolStep, IsRestingStep
<1> QED BY <1>1, <1>2, InvariantsHold, PTL DEF ClientHealingSpec

(* So does every behaviour of Register. *)
THEOREM TheRegisterKeepsTheContents == ClientSpec => []ContentPromises /\ [][ChangesSeeTheLastWrite]_recordedVars
BY RegisterIsHealing, HealingKeepsTheContents, PTL
=============================================================================
