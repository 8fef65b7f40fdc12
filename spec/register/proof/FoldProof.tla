------------------------------ MODULE FoldProof -----------------------------
(***************************************************************************)
(* Each proposed head is exactly what the writes of its lineage make of a  *)
(* vacant head, one after the other.  This holds for all changes of Heads, *)
(* with versions and with every condition.  It is the only theorem about   *)
(* the protocol that expands Apply, so it does not cover TracedApply.      *)
(***************************************************************************)
EXTENDS ContentsProof

IsResultOf(h, line) == \E heads : IsFold(heads, line) /\ heads[Len(line)] = h

LEMMA FoldOfGaps == ASSUME NEW g \in Nat PROVE IsResultOf(Vacant(g), OnlyGapsUpTo(g))
<1> DEFINE line == OnlyGapsUpTo(g)
           heads == [i \in 0..g |-> Vacant(i)]
<1>1. Len(line) = g /\ \A i \in 1..g : line[i] = Gap BY OnlyGaps DEF Gaps, OnlyGapsUpTo
<1>2. DOMAIN heads = 0..g /\ \A i \in 0..g : heads[i] = Vacant(i) OBVIOUS
<1> HIDE DEF line, heads
<1>3. IsFold(heads, line) /\ heads[Len(line)] = Vacant(g) BY <1>1, <1>2, VacantHeads DEF IsFold
<1> QED BY <1>3 DEF IsResultOf, line

LEMMA FoldOfOneMore ==
    ASSUME NEW line \in Lineages, NEW h, IsResultOf(h, line), NEW change \in Change
    PROVE  IsResultOf(Apply(change, h), Extended(line, change, h))
<1>1. SUFFICES ASSUME Outcome(change, h) = "applied" PROVE IsResultOf(Apply(change, h), Append(line, change))
  BY DEF Apply, Extended
<1>2. PICK heads : IsFold(heads, line) /\ heads[Len(line)] = h BY DEF IsResultOf
<1> DEFINE n == Len(line)
           longer == Append(line, change)
           more == [i \in 0..(n + 1) |-> IF i <= n THEN heads[i] ELSE Apply(change, h)]
<1>3. n \in Nat /\ Len(longer) = n + 1 /\ longer[n + 1] = change /\ \A i \in 1..n : longer[i] = line[i] BY DEF Lineages
<1> HIDE DEF longer
<1>4. DOMAIN more = 0..(n + 1) /\ more[n + 1] = Apply(change, h) /\ \A i \in 0..n : more[i] = heads[i] BY <1>3
<1> HIDE DEF more
<1>5. change.operation # "gap" BY Zenon DEF Change
<1>6. change # Gap BY <1>5 DEF Gap, Plain
<1>7. IsFold(more, longer) BY <1>1, <1>2, <1>3, <1>4, <1>6 DEF IsFold
<1> QED BY <1>3, <1>4, <1>7 DEF IsResultOf, longer

(* There is no lowest ballot whose head is wrong. *)
LEMMA Folding == BothInvariants => HeadsAreFolds
<1> HAVE BothInvariants
<1> DEFINE Wrong == { b \in Proposals : ~IsResultOf(proposed[b].head, lineage[b]) }
<1>1. ASSUME NEW b, NEW line \in Lineages, NEW h, IsResultOf(h, line), IsDerivedFrom(b, line, h)
      PROVE  IsResultOf(proposed[b].head, lineage[b])
  BY <1>1, FoldOfOneMore DEF IsDerivedFrom
<1>2. \A b \in Proposals : b \in Nat /\ lineage[b] \in Lineages
  BY Types, LineageTypes DEF BothInvariants, Invariant, Typed
<1>3. ASSUME NEW b \in Proposals, \A a \in Wrong : b <= a PROVE IsResultOf(proposed[b].head, lineage[b])
  <2>1. CASE \E a \in Proposals : a < b /\ IsDerivedFrom(b, lineage[a], proposed[a].head) BY <1>1, <1>2, <1>3, <2>1
  <2>2. CASE \E g \in Nat : IsDerivedFrom(b, OnlyGapsUpTo(g), Vacant(g)) BY <1>1, <2>2, FoldOfGaps, OnlyGaps, NoGaps
  <2> QED BY <2>1, <2>2 DEF BothInvariants, ContentsInvariant, HeadsAreDerived, IsDerived
<1>4. Wrong \subseteq Nat /\ \A b \in Wrong : ~\A a \in Wrong : b <= a BY <1>2, <1>3
<1>5. Wrong = {}
  <2> HIDE DEF Wrong
  <2> QED BY <1>4, Least, Zenon
<1> QED BY <1>5 DEF HeadsAreFolds, IsResultOf

THEOREM HealingFoldsTheWrites == ClientHealingSpec => []HeadsAreFolds
BY InvariantsHold, Folding, PTL

THEOREM TheRegisterFoldsTheWrites == ClientSpec => []HeadsAreFolds
BY RegisterIsHealing, HealingFoldsTheWrites, PTL
=============================================================================
