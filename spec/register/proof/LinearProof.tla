----------------------------- MODULE LinearProof ----------------------------
(***************************************************************************)
(* The register is linearizable: it implements LinearRegister, for any     *)
(* number of nodes and operations, and for any write quorum.  The mapping  *)
(* is in RegisterOperations, and the theorems are at the end.              *)
(***************************************************************************)
EXTENDS ContentsProof

USE DEF None, Typed

LEMMA NewestOf ==
    ASSUME BothInvariants, NEW S, S \subseteq ChosenBallots
    PROVE  Most({None} \cup S) \in {None} \cup S /\ \A v \in {None} \cup S : v <= Most({None} \cup S)
<1> DEFINE T == {0} \cup S
           f == [b \in T |-> b]
<1>1. S \in SUBSET Proposals /\ IsFiniteSet(Proposals) /\ T \subseteq Nat
  BY Types DEF BothInvariants, Invariant, ContentsInvariant, ChosenBallots
<1>2. IsFiniteSet(T) /\ T # {} BY <1>1, FS_Subset, FS_Singleton, FS_Union
<1>3. \A b \in T : f[b] = b /\ f[b] \in Nat BY <1>1
<1> HIDE DEF f, T
<1>4. PICK x \in T : \A y \in T : f[y] <= f[x] BY <1>2, <1>3, Maximum, Zenon
<1>5. Most(T) = x BY <1>1, <1>3, <1>4, MostIsTheMaximum
<1> QED BY <1>3, <1>4, <1>5 DEF T

(* If nothing is collected, the past of a lineage is a prefix of it. *)
LEMMA OneSequence ==
    ASSUME BothInvariants, NothingIsCollected, NEW a \in {None} \cup ChosenBallots, NEW b \in {None} \cup ChosenBallots
    PROVE  LineageAt(a) \in Lineages /\ (a <= b => IsPrefix(LineageAt(a), LineageAt(b)))
<1> USE DEF BothInvariants, Invariant
<1>1. \A v \in ChosenBallots : v \in Proposals /\ v \in Nat /\ v > 0 /\ lineage[v] \in Lineages
  BY Types, LineageTypes DEF ChosenBallots
<1>2. <<>> \in Lineages /\ \A line \in Lineages : IsPrefix(<<>>, line) BY DEF Lineages, IsPrefix
<1>3. a # 0 /\ a <= b => IsPrefix(lineage[a], lineage[b]) BY <1>1, ChosenIsPast DEF IsPast, NothingIsCollected
<1> QED BY <1>1, <1>2, <1>3 DEF LineageAt

LEMMA Prefixes == BothInvariants /\ NothingIsCollected => Writes \in Lineages /\ ResponsesArePrefixes
<1> HAVE BothInvariants /\ NothingIsCollected
<1>1. Writes \in Lineages /\ \A b \in {0} \cup ChosenBallots : IsPrefix(LineageAt(b), Writes)
  BY ChosenBallots \subseteq ChosenBallots, NewestOf, OneSequence DEF Writes, WritesOf
<1>2. ASSUME NEW o \in DOMAIN completed PROVE IsPrefix(Responded[o], Writes) /\ Begun[o] <= Len(Responded[o])
  <2> DEFINE a == Most({0} \cup invoked[o].chosen)
  <2>1. /\ o \in DOMAIN invoked /\ invoked[o].chosen \subseteq ChosenBallots /\ completed[o] \in {0} \cup ChosenBallots
        /\ \A v \in invoked[o].chosen : v <= completed[o]
    BY DEF BothInvariants, ContentsInvariant, InvocationsAreRecorded, ResponsesAreCurrent, Includes, NothingIsCollected
  <2>2. a \in {0} \cup invoked[o].chosen /\ 0 <= completed[o]
    BY <2>1, NewestOf, Types DEF BothInvariants, Invariant, ChosenBallots
  <2>3. Begun[o] = Len(LineageAt(a)) /\ Responded[o] = LineageAt(completed[o]) BY <2>1 DEF Begun, WritesOf, Responded
  <2> HIDE DEF a
  <2>4. IsPrefix(LineageAt(a), LineageAt(completed[o])) BY <2>1, <2>2, OneSequence
  <2> QED BY <1>1, <2>1, <2>3, <2>4 DEF IsPrefix
<1> QED BY <1>1, <1>2 DEF ResponsesArePrefixes

(* Facts about one state, which a step needs about the state after it. *)
LinearFacts ==
    /\ ResponsesArePrefixes /\ Writes \in Lineages
    /\ \A b \in {None} \cup ChosenBallots : LineageAt(b) \in Lineages /\ IsPrefix(LineageAt(b), Writes)
    /\ \A i \in 1..Len(Writes) : Linear!FindsWhatItRequires(Writes, i)
    /\ \A o \in DOMAIN invoked : Begun[o] \in Nat

IsLinearState == BothInvariants /\ NothingIsCollected /\ WritesArePlain

LEMMA LinearFactsHold == IsLinearState => LinearFacts
<1> HAVE IsLinearState
<1> USE DEF IsLinearState
<1> DEFINE newest == Most({0} \cup ChosenBallots)
<1>1. newest \in {0} \cup ChosenBallots /\ \A b \in {0} \cup ChosenBallots : b <= newest
  BY ChosenBallots \subseteq ChosenBallots, NewestOf
<1>2. Writes = LineageAt(newest) BY DEF Writes, WritesOf
<1> HIDE DEF newest
<1>3. Reflects(HeadAt(newest), Writes)
  BY <1>1, <1>2, PromisesFollow DEF BothInvariants, ContentPromises, HeadsReflectWrites, ChosenBallots
<1>4. \A i \in 1..Len(Writes) : Linear!FindsWhatItRequires(Writes, i) BY <1>3 DEF Reflects, WritesArePlain
<1>5. ASSUME NEW o \in DOMAIN invoked PROVE Begun[o] \in Nat
  <2>1. invoked[o].chosen \subseteq ChosenBallots BY DEF BothInvariants, ContentsInvariant, InvocationsAreRecorded
  <2>2. Most({0} \cup invoked[o].chosen) \in {0} \cup ChosenBallots BY <2>1, NewestOf
  <2> QED BY <2>2, OneSequence, Lengths DEF Begun, WritesOf
<1> QED BY <1>1, <1>2, <1>4, <1>5, OneSequence, Prefixes DEF LinearFacts

LEMMA PrefixIsSubSeq ==
    ASSUME NEW S, NEW s \in Seq(S), NEW t \in Seq(S), IsPrefix(s, t) PROVE SubSeq(t, 1, Len(s)) = s
<1>1. /\ SubSeq(t, 1, Len(s)) \in Seq(S) /\ Len(SubSeq(t, 1, Len(s))) = Len(s)
      /\ \A i \in 1..Len(s) : SubSeq(t, 1, Len(s))[i] = s[i]
  BY DEF IsPrefix
<1> QED BY <1>1

(* Function g is f with one more key.  To TLAPS, the instance has operators :> and @@ of its own. *)
IsEnlarged(g, f, key, value) ==
    /\ g = [k \in DOMAIN g |-> g[k]] /\ DOMAIN g = {key} \cup DOMAIN f /\ key \notin DOMAIN f
    /\ g[key] = value /\ \A k \in DOMAIN f : g[k] = f[k]

LEMMA Enlarging ==
    ASSUME NEW g, NEW f, NEW key, NEW value, IsEnlarged(g, f, key, value)
    PROVE  key \notin DOMAIN f /\ g = Linear!@@(f, Linear!:>(key, value))
<1> DEFINE both == Linear!@@(f, Linear!:>(key, value))
<1>1. DOMAIN both = DOMAIN g BY DEF IsEnlarged, Linear!@@, Linear!:>
<1>2. both = [k \in DOMAIN both |-> both[k]] BY DEF Linear!@@
<1>3. \A k \in DOMAIN g : both[k] = g[k] BY DEF IsEnlarged, Linear!@@, Linear!:>
<1> QED BY <1>1, <1>2, <1>3 DEF IsEnlarged

(* A step of the protocol lets writes take effect, or changes nothing that clients can see. *)
LEMMA Simulating ==
    ASSUME IsLinearState, LinearFacts', IsProtocolStep \/ IsRestingStep
    PROVE  Linear!Next \/ UNCHANGED <<Writes, Begun, Responded>>
<1>1. BothInvariants /\ Invariant /\ HistoryGrows BY AnyStep DEF IsLinearState, BothInvariants
<1>2. \A b \in {0} \cup ChosenBallots : b \in {0} \cup ChosenBallots' /\ LineageAt(b)' = LineageAt(b)
  <2>1. ChosenBallots \subseteq Proposals BY DEF ChosenBallots
  <2> QED BY <1>1, <2>1 DEF HistoryGrows, LineageAt
<1>3. \A S \in SUBSET ChosenBallots : Most({0} \cup S) \in {0} \cup ChosenBallots BY <1>1, NewestOf
<1>4. \A S \in SUBSET ChosenBallots : WritesOf(S)' = WritesOf(S) BY <1>2, <1>3 DEF WritesOf, LineageAt
<1>5. /\ \A o \in DOMAIN invoked : invoked[o].chosen \in SUBSET ChosenBallots
      /\ \A o \in DOMAIN completed : completed[o] \in {0} \cup ChosenBallots
  BY <1>1 DEF BothInvariants, ContentsInvariant, InvocationsAreRecorded, ResponsesAreCurrent
<1>6. \A o \in DOMAIN invoked : invoked'[o] = invoked[o] => WritesOf(invoked[o].chosen)' = WritesOf(invoked[o].chosen)
  BY <1>4, <1>5 DEF WritesOf, LineageAt
<1>7. \A o \in DOMAIN completed : completed'[o] = completed[o] => LineageAt(completed[o])' = LineageAt(completed[o])
  BY <1>2, <1>5 DEF LineageAt
<1>8. invoked' = invoked => Begun' = Begun BY <1>6 DEF Begun
<1>9. completed' = completed => Responded' = Responded BY <1>7 DEF Responded
<1>10. UNCHANGED recordedVars => Writes' = Writes
  BY <1>1, <1>4, ChosenBallots \in SUBSET ChosenBallots, Resting DEF Writes, WritesOf, LineageAt
<1>11. CASE UNCHANGED <<invoked, completed>>
  <2>1. PICK b \in {0} \cup ChosenBallots : Writes = LineageAt(b)
    BY <1>3, ChosenBallots \in SUBSET ChosenBallots DEF Writes, WritesOf
  <2>2. IsPrefix(Writes, Writes') /\ Writes \in Lineages BY <1>2, <2>1 DEF LinearFacts
  <2>3. Writes' # Writes => Linear!TakeEffect
    BY <1>8, <1>9, <1>11, <2>2, Lengths DEF Linear!TakeEffect, Linear!IsPrefix, IsPrefix, LinearFacts
  <2> QED BY <1>8, <1>9, <1>11, <2>3 DEF Linear!Next
<1>12. ASSUME NEW o \in Operation, Invoke(o) PROVE Linear!Begin(o)
  <2>1. /\ DOMAIN invoked' = {o} \cup DOMAIN invoked /\ \A p \in DOMAIN invoked : invoked'[p] = invoked[p]
        /\ invoked'[o].chosen = ChosenBallots /\ completed' = completed
    BY <1>12, Invoking
  <2>2. o \notin DOMAIN invoked /\ UNCHANGED recordedVars BY <1>12 DEF Invoke
  <2>3. WritesOf(invoked[o].chosen)' = Writes
    BY <1>4, <2>1, ChosenBallots \in SUBSET ChosenBallots DEF Writes, WritesOf, LineageAt
  <2>4. IsEnlarged(Begun', Begun, o, Len(Writes)) BY <1>6, <2>1, <2>2, <2>3 DEF IsEnlarged, Begun
  <2>5. Writes' = Writes /\ Responded' = Responded BY <1>9, <1>10, <2>1, <2>2
  <2> QED BY <2>4, <2>5, Enlarging DEF Linear!Begin
<1>13. ASSUME NEW o \in Operation, NEW b, Complete(o, b) PROVE Linear!Respond(o)
  <2> DEFINE line == LineageAt(completed[o])'
  <2>1. /\ DOMAIN completed' = {o} \cup DOMAIN completed /\ \A p \in DOMAIN completed : completed'[p] = completed[p]
        /\ o \in DOMAIN invoked \ DOMAIN completed /\ invoked' = invoked
    BY <1>13, Completing
  <2>2. Writes' = Writes /\ Begun' = Begun BY <1>8, <1>10, <1>13 DEF Complete
  <2>3. IsEnlarged(Responded', Responded, o, line) /\ Responded'[o] = line BY <1>7, <2>1 DEF IsEnlarged, Responded
  <2>4. line \in Lineages
    <3>1. completed'[o] \in {0} \cup ChosenBallots'
      BY <1>1, <2>1, ResponsesStayCurrent DEF BothInvariants, ContentsInvariant, ResponsesAreCurrent
    <3> QED BY <3>1 DEF LinearFacts, LineageAt
  <2> HIDE DEF line
  <2>5. IsPrefix(line, Writes) /\ Writes \in Lineages /\ Begun[o] \in Nat /\ Begun[o] <= Len(line)
    BY <2>1, <2>2, <2>3 DEF LinearFacts, ResponsesArePrefixes
  <2>6. SubSeq(Writes, 1, Len(line)) = line BY <2>4, <2>5, PrefixIsSubSeq DEF Lineages
  <2>7. Len(line) \in Begun[o]..Len(Writes) BY <2>4, <2>5, Lengths DEF IsPrefix
  <2>8. o \in DOMAIN Begun \ DOMAIN Responded BY <2>1 DEF Begun, Responded
  <2> QED BY <2>2, <2>3, <2>6, <2>7, <2>8, Enlarging DEF Linear!Respond
<1> QED BY <1>11, <1>12, <1>13 DEF IsProtocolStep, IsRestingStep, ClientStep, Linear!Next

LEMMA LinearInitially == Init /\ EmptyHistory /\ NoOperations => Linear!Init
<1> HAVE Init /\ EmptyHistory /\ NoOperations
<1>1. ChosenBallots = {} BY DEF Init, InitWith, Proposals, ChosenBallots
<1>2. Writes = <<>> BY <1>1, ContentsInitially, NewestOf DEF Writes, WritesOf, LineageAt
<1>3. Begun = <<>> /\ Responded = <<>> BY DEF NoOperations, Begun, Responded
<1> QED BY <1>2, <1>3 DEF Linear!Init

-----------------------------------------------------------------------------
(* For writes of all kinds, the responses are prefixes of one sequence.  By FoldProof, the head *)
(* in each response is the result of its prefix.                                                *)
THEOREM TheRegisterHasOneSequenceOfWrites == ClientSpec => []ResponsesArePrefixes
BY RegisterIsHealing, InvariantsHold, Prefixes, PTL

(* Disks may be lost, rows may be corrupt and floors may rise, if no tombstone is collected. *)
THEOREM HealingIsLinearizable == ClientHealingSpec /\ []NothingIsCollected /\ []WritesArePlain => Linear!Spec
<1>1. BothInvariants /\ NothingIsCollected /\ WritesArePlain => IsLinearState BY DEF IsLinearState
<1>2. IsLinearState /\ LinearFacts' /\ [WithClients(HealingNext)]_operationVars => [Linear!Next]_Linear!linearVars
  BY KindsOfSteps, Simulating DEF Linear!linearVars
<1> QED BY <1>1, <1>2, LinearInitially, InvariantsHold, LinearFactsHold, PTL DEF ClientHealingSpec, Linear!Spec

THEOREM TheRegisterIsLinearizable == ClientSpec /\ []WritesArePlain => Linear!Spec
BY RegisterIsHealing, HealingIsLinearizable, PTL
=============================================================================
