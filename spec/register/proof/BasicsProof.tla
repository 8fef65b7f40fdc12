----------------------------- MODULE BasicsProof ----------------------------
(***************************************************************************)
(* The assumptions of the register's proof, and facts about ballots,       *)
(* quorums and lineages that involve no step.                              *)
(***************************************************************************)
EXTENDS NumbersProof, RegisterInvariant

(* NodesAreNumbers does not imply this, because Cardinality says nothing about an infinite set. *)
ASSUME NodesAreFinite == IsFiniteSet(Node)

(* Of the proofs that extend this module, only FoldProof expands Apply, Extended or Change.     *)
(* The others hold for any that satisfy this assumption.  ApplyProof proves it for those of     *)
(* Heads and for those of TracedHeads.                                                          *)
ASSUME ApplyCountsGenerations ==
    \A change, line, h :
        IsHead(h) => CountsGenerations(change, line, h, Extended(line, change, h), Apply(change, h))

USE DEF None

LEMMA Numbers == BallotBase \in Nat /\ \A n \in Node : n \in Nat /\ 0 < n /\ n < BallotBase
<1>1. PICK k \in Nat : Node = 1..k BY NodesAreFinite, NodesAreNumbers, FS_CardinalityType, Zenon
<1> QED BY <1>1, BallotsAreUnique

LEMMA RoundZero == \A b \in Nat : b < BallotBase => Owner(b) = b
BY Numbers DEF Owner

LEMMA MostIsTheMaximum ==
    ASSUME NEW S, S \subseteq Nat, NEW x \in S, \A y \in S : y <= x PROVE Most(S) = x
<1>1. Most(S) \in S /\ \A y \in S : y <= Most(S) BY Zenon DEF Most
<1> QED BY <1>1

LEMMA MostOfField ==
    ASSUME NEW S, IsFiniteSet(S), S # {}, NEW field, \A m \in S : m[field] \in Nat
    PROVE  LET most == Most({ m[field] : m \in S }) IN most \in Nat /\ \A m \in S : m[field] <= most
<1> DEFINE f == [m \in S |-> m[field]]
           T == { m[field] : m \in S }
<1>1. \A m \in S : f[m] \in Nat /\ f[m] = m[field] OBVIOUS
<1> HIDE DEF f
<1>2. PICK x \in S : \A m \in S : f[m] <= f[x] BY <1>1, Maximum
<1>3. T \subseteq Nat /\ f[x] \in T /\ \A y \in T : y <= f[x] BY <1>1, <1>2
<1>4. Most(T) = f[x] BY <1>3, MostIsTheMaximum, Zenon
<1> QED BY <1>1, <1>2, <1>4

LEMMA VacantHeads ==
    /\ \A g \in Nat : IsHead(Vacant(g)) /\ Vacant(g).generation = g
    /\ NoHead = Vacant(0)
BY DEF IsHead, Vacant, NoHead

LEMMA EmptyReply == NoReply.promised = 0 /\ NoReply.accepted = 0 /\ NoReply.head = NoHead
BY DEF NoReply

-----------------------------------------------------------------------------
(* Quorums. *)

LEMMA Sizes == \A S \in SUBSET Node : IsFiniteSet(S) /\ Cardinality(S) \in Nat
BY NodesAreFinite, FS_Subset, FS_CardinalityType

LEMMA SubsetSize == ASSUME NEW S, NEW T, S \subseteq T, T \subseteq Node PROVE Cardinality(S) <= Cardinality(T)
BY Sizes, FS_Subset, Zenon

(* A set of replicas is blocking if it shares a member with every write quorum. *)
IsBlocking(Q) == Q \subseteq group.replicas /\ Q # {} /\ \A W \in WriteQuorums : \E r \in Q : r \in W

LEMMA Overlap ==
    ASSUME GroupOK, NEW Q, Q \subseteq group.replicas, Cardinality(Q) >= Overlapping(group.writeQuorum)
    PROVE  IsBlocking(Q)
<1>1. IsFiniteSet(group.replicas) /\ Cardinality(group.replicas) \in Nat /\ Cardinality(Q) \in Nat
  BY Sizes DEF GroupOK
<1>2. ASSUME NEW W \in WriteQuorums PROVE Q \cap W # {}
  <2>1. W \subseteq group.replicas /\ Cardinality(W) \in Nat BY Sizes DEF WriteQuorums, GroupOK
  <2>2. Cardinality(Q) + Cardinality(W) > Cardinality(group.replicas)
    BY <1>1, <2>1 DEF GroupOK, WriteQuorums, Overlapping
  <2> QED BY <1>1, <2>1, <2>2, FS_MajoritiesIntersect
<1>3. group.replicas \in WriteQuorums BY <1>1 DEF GroupOK, WriteQuorums
<1> QED BY <1>2, <1>3 DEF IsBlocking

LEMMA ReadQuorumsBlock == ASSUME GroupOK, NEW R \in ReadQuorums PROVE IsBlocking(R)
<1>1. R \subseteq group.replicas /\ Cardinality(R) \in Nat /\ Cardinality(group.replicas) \in Nat
  BY Sizes DEF GroupOK, ReadQuorums
<1>2. Cardinality(R) >= Overlapping(group.writeQuorum)
  BY <1>1 DEF GroupOK, ReadQuorums, ReadQuorum, Overlapping, Max, Min
<1> QED BY <1>1, <1>2, Overlap

(* The replicas that a node recovers from include a member of every quorum of either kind. *)
AreEnough(n, Q) ==
    /\ IsBlocking(Q) /\ n \notin Q /\ Q \cup {n} \in ReadQuorums
    /\ \A R \in ReadQuorums : \E s \in Q : s \in R

LEMMA Others ==
    ASSUME GroupOK, NEW n \in group.replicas, NEW Q, Q \subseteq group.replicas \ {n},
           Cardinality(Q) >= EnoughOthers
    PROVE  AreEnough(n, Q)
<1> DEFINE U == group.replicas
<1>1. /\ IsFiniteSet(U) /\ IsFiniteSet(Q) /\ Cardinality(U) \in Nat /\ Cardinality(Q) \in Nat
      /\ group.writeQuorum \in 1..Cardinality(U)
  BY Sizes DEF GroupOK
<1>2. IsFiniteSet(U \ {n}) /\ Cardinality(U \ {n}) = Cardinality(U) - 1 BY <1>1, FS_RemoveElement
<1>3. Cardinality(Q \cup {n}) = Cardinality(Q) + 1 BY <1>1, FS_AddElement
<1>4. Cardinality(Q) >= Overlapping(group.writeQuorum) /\ Cardinality(Q) + 1 >= ReadQuorum
  BY <1>1 DEF EnoughOthers, ReadQuorum, Overlapping, Max, Min
<1>5. ASSUME NEW R \in ReadQuorums PROVE Q \cap (R \ {n}) # {}
  <2>1. R \ {n} \subseteq U \ {n} /\ IsFiniteSet(R) /\ Cardinality(R) \in Nat /\ Cardinality(R) >= ReadQuorum
    BY Sizes DEF ReadQuorums, GroupOK
  <2>2. Cardinality(R \ {n}) \in {Cardinality(R), Cardinality(R) - 1} BY <2>1, FS_RemoveElement
  <2>3. Cardinality(Q) + Cardinality(R \ {n}) > Cardinality(U \ {n})
    BY <1>1, <1>2, <2>1, <2>2 DEF EnoughOthers, ReadQuorum, Overlapping, Max, Min
  <2> QED BY <1>2, <2>1, <2>3, FS_MajoritiesIntersect, Zenon
<1>6. IsBlocking(Q) BY <1>4, Overlap
<1>7. Q \cup {n} \in ReadQuorums BY <1>3, <1>4 DEF ReadQuorums
<1> QED BY <1>5, <1>6, <1>7 DEF AreEnough

ChosenByQuorums == \A b : Chosen(b) <=> \E W \in WriteQuorums : \A r \in W : b \in votes[r]

LEMMA Choosing == GroupOK => ChosenByQuorums
<1> SUFFICES ASSUME GroupOK, NEW b PROVE Chosen(b) <=> \E W \in WriteQuorums : \A r \in W : b \in votes[r]
  BY DEF ChosenByQuorums
<1> DEFINE V == { r \in group.replicas : b \in votes[r] }
<1>1. V \subseteq group.replicas /\ \A r \in group.replicas : r \in V <=> b \in votes[r] OBVIOUS
<1>2. Chosen(b) <=> V \in WriteQuorums BY Zenon DEF Chosen, WriteQuorums
<1> HIDE DEF V
<1>3. ASSUME NEW W \in WriteQuorums, \A r \in W : b \in votes[r] PROVE V \in WriteQuorums
  <2>1. W \subseteq V /\ V \subseteq Node BY <1>1, <1>3 DEF WriteQuorums, GroupOK
  <2>2. Cardinality(W) <= Cardinality(V) BY <2>1, SubsetSize
  <2> QED BY <1>1, <2>1, <2>2, Sizes DEF WriteQuorums, GroupOK
<1> QED BY <1>1, <1>2, <1>3

-----------------------------------------------------------------------------
(* Lineages. *)

LEMMA Lengths == \A line \in Lineages : Len(line) \in Nat /\ IsPrefix(line, line)
BY DEF Lineages, IsPrefix

GapPlaces(line) == { i \in 1..Len(line) : line[i] = Gap }

LEMMA GapSize ==
    ASSUME NEW line \in Lineages
    PROVE  IsFiniteSet(GapPlaces(line)) /\ GapOf(line) \in Nat /\ GapOf(line) <= Len(line)
<1>1. IsFiniteSet(1..Len(line)) /\ Cardinality(1..Len(line)) = Len(line) BY Lengths, FS_Interval
<1>2. GapPlaces(line) \in SUBSET (1..Len(line)) /\ GapOf(line) = Cardinality(GapPlaces(line))
  BY Zenon DEF GapPlaces, GapOf
<1> QED BY <1>1, <1>2, FS_Subset, FS_CardinalityType

Gaps(count) == [i \in 1..count |-> Gap]

LEMMA OnlyGaps == ASSUME NEW k \in Nat PROVE Gaps(k) \in Lineages /\ Len(Gaps(k)) = k /\ GapOf(Gaps(k)) = k
<1>1. Gaps(k) \in Lineages /\ Len(Gaps(k)) = k BY DEF Gaps, Lineages
<1>2. GapPlaces(Gaps(k)) = 1..k BY <1>1 DEF GapPlaces, Gaps
<1>3. GapOf(Gaps(k)) = Cardinality(GapPlaces(Gaps(k))) BY Zenon DEF GapOf, GapPlaces
<1> QED BY <1>1, <1>2, <1>3, FS_Interval

LEMMA Extending ==
    ASSUME NEW line \in Lineages, NEW change \in Change, NEW h, IsHead(h), h.generation = Len(line)
    PROVE  /\ Extended(line, change, h) \in Lineages /\ IsPrefix(line, Extended(line, change, h))
           /\ Apply(change, h).generation = Len(Extended(line, change, h))
<1>1. CountsGenerations(change, line, h, Extended(line, change, h), Apply(change, h)) BY ApplyCountsGenerations
<1> QED BY <1>1 DEF CountsGenerations, Lineages, IsPrefix

LEMMA PastOfLonger ==
    ASSUME collected \subseteq Lineages, NEW s \in Lineages, NEW t \in Lineages, NEW u \in Lineages,
           IsPast(s, t), IsPrefix(t, u)
    PROVE  IsPast(s, u)
<1>1. GapPlaces(t) \in SUBSET GapPlaces(u) BY Lengths DEF GapPlaces, IsPrefix
<1>2. Cardinality(GapPlaces(t)) <= Cardinality(GapPlaces(u)) BY <1>1, GapSize, FS_Subset
<1>3. GapOf(t) <= GapOf(u) BY <1>2, Zenon DEF GapOf, GapPlaces
<1>4. IsPrefix(s, t) => IsPrefix(s, u) BY Lengths DEF IsPrefix
<1> QED BY <1>3, <1>4, GapSize, Lengths DEF IsPast

LEMMA PastIsShorter ==
    ASSUME collected \subseteq Lineages, NEW s \in Lineages, NEW t \in Lineages, IsPast(s, t)
    PROVE  Len(s) <= Len(t)
BY GapSize, Lengths DEF IsPast, IsPrefix
=============================================================================
